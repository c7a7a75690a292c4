//! New offset lineages after a restore or a restart.

use super::*;
use crate::version::{V21, V22, V23};
use std::collections::BTreeSet;

/// Restores the cluster, and recovers the streams of `old` with `runs`. Returns the next session.
fn restore(cluster: &mut Cluster, old: Session, runs: &[(StreamId, u64, u64)]) -> Session {
    cluster.state = cluster.state.clone().into_restored(old.node);
    cluster.state.renew_offsets(u32::MAX);
    cluster.index = cluster.state.index();

    let by = session(old.node.0, old.epoch.0 + 1);
    applied(cluster.register(registration(1, by.epoch.0)));

    let found = Vec::from_iter(cluster.state.open_in(old).map(|id| {
        let logged = runs.iter().find(|(stream, ..)| *stream == id);
        recovered(id, cluster.stream(id).epoch.0, logged.map(|(_, start, end)| run(by, id.0, *start, *end)))
    }));
    applied(cluster.recover(by, old, found, true));
    by
}

fn reopen(cluster: &mut Cluster, by: Session, id: StreamId) {
    applied(cluster.open(by, id, cluster.stream(id).epoch.0));
}

#[test]
fn only_a_stream_that_is_opened_gets_a_new_lineage() {
    let mut cluster = Cluster::at_version(V22);
    let first = session(1, 100);
    let idle = cluster.create(first, "/idle");
    let written = cluster.opened(first, "/written");
    let idle_before = cluster.stream(idle).clone();

    let second = restore(&mut cluster, first, &[(written, 0, 5)]);
    reopen(&mut cluster, second, written);
    assert_eq!(cluster.stream(idle), &idle_before);
    assert_eq!(cluster.stream(written).losses, [(Position(5), written)]);

    let lineage = cluster.stream(written).offsets;
    assert!(lineage.0 > u64::from(u32::MAX));
    applied(cluster.release(second, written, 2, 5));
    reopen(&mut cluster, second, written);
    assert_eq!(cluster.stream(written).offsets, lineage, "one lineage serves until the next restore");

    let created = cluster.opened(second, "/created");
    assert_eq!(cluster.stream(created).offsets, created);
}

#[test]
fn only_appends_make_the_history_grow() {
    for version in [V21, V22] {
        let mut cluster = Cluster::at_version(version);
        let mut by = session(1, 100);
        let id = cluster.opened(by, "/followed");

        let mut lineages = BTreeSet::from([id]);
        for _ in 0..10 {
            by = restore(&mut cluster, by, &[]);
            reopen(&mut cluster, by, id);
            assert!(lineages.insert(cluster.stream(id).offsets));
        }
        assert_eq!(cluster.stream(id).losses, [(Position(0), id)]);
    }
}

#[test]
fn a_restore_raises_an_older_state_to_version_22_and_no_further() {
    for (before, after) in [(V21, V22), (V22, V22), (V23, V23)] {
        let mut cluster = Cluster::at_version(before);
        let first = session(1, 100);
        let id = cluster.opened(first, "/written");

        let second = restore(&mut cluster, first, &[(id, 0, 5)]);
        assert_eq!(cluster.state.version(), after);
        reopen(&mut cluster, second, id);
        assert_eq!(cluster.stream(id).losses, [(Position(5), id)]);
    }
}

#[test]
fn a_registration_renews_offsets_only_on_request_and_from_version_23() {
    for (version, renews_offsets, is_renewed) in [(V23, true, true), (V23, false, false), (V22, true, false)]
    {
        let mut cluster = Cluster::at_version(version);
        let id = cluster.create(session(1, 100), "/s");
        let before = cluster.stream(id).clone();

        let added = RegisterExtension { renews_offsets };
        applied(cluster.register(Register { nonce: 1_000 << 64, added, ..registration(1, 200) }));
        assert_eq!(cluster.stream(id), &before);

        reopen(&mut cluster, session(1, 200), id);
        assert_eq!(cluster.stream(id).offsets.0 > 1_000, is_renewed);
    }
}
