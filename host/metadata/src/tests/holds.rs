//! Holds, and changes of a TTL.

use super::*;
use crate::version::{V22, V23};

const ONE: Session = Session { node: NodeId(1), epoch: Epoch(100) };

fn set_hold(prefix: &str, is_held: bool) -> Command {
    Command::SetHold { prefix: prefix.into(), is_held }
}

fn expire(stream: StreamId, expiry: Expiry, touched_ms: u64) -> Command {
    Command::ExpireStream { stream, epoch: StreamEpoch(0), expiry, touched_ms }
}

#[test]
fn holds_and_new_ttls_need_version_23() {
    let mut cluster = Cluster::at_version(V22);
    let stream = cluster.create(ONE, "/s");
    for command in [set_hold("", true), Command::SetTtl { stream, seconds: None, now_ms: 0 }] {
        assert_eq!(rejected(cluster.propose(ONE, command)), Rejection::NeedsVersion(V23));
    }

    let epoch = StreamEpoch(0);
    let command = cluster.state.expire_command(stream, epoch, Expiry::Ttl(1), 0);
    assert_eq!(command, Command::DeleteStream { stream, epoch });
}

#[test]
fn the_longest_hold_that_covers_whole_segments_is_named() {
    let mut cluster = Cluster::at_version(V23);
    for prefix in ["/t/a", "/t/a/b"] {
        applied(cluster.propose(ONE, set_hold(prefix, true)));
        redundant(cluster.propose(ONE, set_hold(prefix, true)));
    }

    for (name, expected) in [
        ("/t/a", Some("/t/a/")),
        ("/t/a/", Some("/t/a/")),
        ("/t/%61/bc", Some("/t/a/")),
        ("/t/a/b/c", Some("/t/a/b/")),
        ("/t/ab", None),
        ("/t", None),
    ] {
        assert_eq!(cluster.state.hold_of(name).map(|held| held.prefix).as_deref(), expected, "{name}");
    }

    applied(cluster.propose(ONE, set_hold("", true)));
    assert_eq!(cluster.state.hold_of("/t"), Some(Held { prefix: "/".into() }));
}

#[test]
fn a_hold_rejects_each_command_that_drops_data_until_it_is_released() {
    let mut cluster = Cluster::at_version(V23);
    let body = Some(run(ONE, 0, 0, 10));
    let stream = cluster.create_as(ONE, CreateStream { body, ..create("/t/s") });
    let trim = Command::Trim { stream, start: Position(10) };
    let delete = Command::DeleteStream { stream, epoch: StreamEpoch(0) };

    applied(cluster.propose(ONE, set_hold("/t", true)));
    for command in [trim.clone(), delete.clone(), expire(stream, Expiry::Never, u64::MAX)] {
        assert_eq!(rejected(cluster.propose(ONE, command)), Rejection::Held(Held { prefix: "/t/".into() }));
    }

    for command in [set_hold("/t", false), trim, delete] {
        applied(cluster.propose(ONE, command));
    }
    redundant(cluster.propose(ONE, set_hold("/t", false)));
}

#[test]
fn an_expiry_that_was_judged_before_a_change_is_rejected() {
    let mut cluster = Cluster::at_version(V23);
    let stream = cluster.create_as(ONE, CreateStream { expiry: Expiry::Ttl(5), now_ms: 0, ..create("/s") });

    // The second change returns to the first TTL, but starts it again.
    for (seconds, now_ms) in [(60, 1_000), (5, 4_000)] {
        applied(cluster.propose(ONE, Command::SetTtl { stream, seconds: Some(seconds), now_ms }));
        assert_eq!(rejected(cluster.propose(ONE, expire(stream, Expiry::Ttl(5), 2_000))), Rejection::Renewed);

        let due = Vec::from_iter(cluster.state.expired(u64::MAX, None));
        assert_eq!(due, [(now_ms + seconds * 1_000, stream)]);
    }
    applied(cluster.propose(ONE, expire(stream, Expiry::Ttl(5), 4_000)));
}
