//! Close timers, close reasons and descending listings.

use super::*;
use crate::closing::CommitExtension;
use crate::version::{V19, V20, to_protocol};

const ME: Session = Session { node: NodeId(1), epoch: Epoch(100) };

impl Cluster {
    fn create_closing(
        &mut self,
        create: CreateStream,
        after: CloseAfter,
        reason: Option<CloseReason>,
    ) -> StreamId {
        let command = Command::CreateWithClosing {
            create: CreateStream { now_ms: 1_000, ..create },
            is_placed: false,
            closing: CloseOptions { after, reason },
        };
        match applied(self.propose(ME, command)) {
            Answer::Stream(id) => id,
            other => panic!("not a stream: {other:?}"),
        }
    }

    fn commit_close(&mut self, id: StreamId, reason: CloseReason) {
        let runs = vec![StreamRun { eof: true, ..stream_run(id, 1, None) }];
        let added = CommitExtension { reasons: [(id, reason)].into() };
        applied(
            self.propose(ME, Command::CommitLayered { runs, trim: WalSeq(0), kept: BTreeMap::new(), added }),
        );
    }

    fn timers(&self) -> Vec<(u64, StreamId)> {
        self.state.due_for_close(u64::MAX, None).collect()
    }
}

#[test]
fn only_streams_without_an_owner_are_due() {
    let mut cluster = Cluster::at_version(V20);
    let id = cluster.create_closing(create("/a"), CloseAfter::Seconds(5), None);
    assert_eq!(cluster.timers(), [(6_000, id)]);
    assert_eq!(cluster.state.due_for_close(5_999, None).count(), 0);
    assert_eq!(cluster.state.due_for_close(u64::MAX, Some((6_000, id))).count(), 0);

    applied(cluster.open(ME, id, 0));
    assert_eq!(cluster.timers(), []);
    let renewal = Renewal { started_ms: 3_000, recorded_ms: 4_000 };
    let release = Command::ReleaseWithRenewal {
        stream: id,
        epoch: StreamEpoch(1),
        end: Position(0),
        touched_ms: 0,
        renewal,
    };
    applied(cluster.propose(ME, release));
    assert_eq!(cluster.timers(), [(8_000, id)]);

    applied(cluster.open(ME, id, 1));
    let next = session(1, 200);
    applied(cluster.register(registration(1, 200)));
    applied(cluster.recover(next, ME, vec![Recovered { now_ms: 20_000, ..recovered(id, 2, None) }], true));
    assert_eq!(cluster.timers(), [(25_000, id)], "a recovery starts the wait again");

    applied(cluster.delete(next, id, 2));
    assert_eq!(cluster.timers(), []);
}

#[test]
fn the_first_close_keeps_its_reason_and_ends_the_timer() {
    let mut cluster = Cluster::at_version(V20);
    let id = cluster.create_closing(create("/a"), CloseAfter::Seconds(5), Some(CloseReason::Failed));
    assert_eq!(cluster.state.close_reason(id), None, "it was not created closed");
    applied(cluster.open(ME, id, 0));
    cluster.commit_close(id, CloseReason::Stopped);
    cluster.commit_close(id, CloseReason::Abandoned);
    applied(cluster.release(ME, id, 1, 0));
    assert_eq!(cluster.state.close_reason(id), Some(CloseReason::Stopped));
    assert_eq!(cluster.state.close_after(id), Some(5));
    assert_eq!(cluster.timers(), []);
}

#[test]
fn a_default_applies_to_unclosed_streams_that_ask_for_nothing_else() {
    let added = DefaultsExtension { close_after: Some(30), ..DefaultsExtension::default() };
    let set = Command::SetDefaults {
        prefix: "/".into(),
        defaults: Some(Defaults { added, ..Defaults::default() }),
    };
    assert_eq!(rejected(Cluster::at_version(V19).propose(ME, set.clone())), Rejection::NeedsVersion(V20));

    let mut cluster = Cluster::at_version(V20);
    applied(cluster.propose(ME, set));
    let ids = [
        cluster.create(ME, "/plain"),
        cluster.create_closing(create("/own"), CloseAfter::Seconds(5), None),
        cluster.create_closing(create("/copy"), CloseAfter::Never, None),
        cluster.create_as(ME, CreateStream { eof: true, ..create("/closed") }),
    ];
    assert_eq!(ids.map(|id| cluster.state.close_after(id)), [Some(30), Some(5), None, None]);
}

#[test]
fn a_descending_listing_mirrors_the_ascending_one() {
    // Version 14 stores other spellings, which sort apart from their prefix.
    let mut cluster = Cluster::default();
    let newest = NodeInfo { protocol: to_protocol(V20).into(), ..info(1, 1) };
    applied(cluster.register(Register { info: newest, ..registration(1, 100) }));
    let names = ["/a", "/a/1", "/a/2", "/a/\u{10ffff}", "/a0", "/%61/3", "/b", "/\u{10ffff}x"];
    for name in names {
        cluster.create(ME, name);
    }
    applied(cluster.entry(&Entry::Upgrade(V20)).remove(0));
    let state = &cluster.state;
    for prefix in ["", "/", "/a", "/a/", "/%61/", "/c", "/\u{10ffff}"] {
        for after in names.into_iter().chain(["", "/z"]).map(Some).chain([None]) {
            let mut expected =
                Vec::from_iter(state.streams_by_name(None, prefix).map(|stream| &*stream.name));
            expected.retain(|name| after.is_none_or(|after| *name < after));
            expected.reverse();
            let listed =
                Vec::from_iter(state.streams_by_name_desc(after, prefix).map(|stream| &*stream.name));
            assert_eq!(listed, expected, "{prefix} before {after:?}");
        }
    }
    assert_eq!(state.streams_by_name_desc(None, "/a/").count(), 4);
}
