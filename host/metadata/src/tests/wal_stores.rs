//! The location of a session's WAL.

use super::*;

fn store(id: u128) -> WalStore {
    WalStore { id, url: "postgres://db/wal".into() }
}

fn use_store(id: u128) -> Command {
    Command::UseWalStore(store(id))
}

fn two_nodes_at(cluster_version: u32) -> (Cluster, Session, Session) {
    let mut cluster = Cluster::default();
    applied(cluster.entry(&Entry::Upgrade(cluster_version)).remove(0));
    applied(cluster.register(registration(1, 100)));
    applied(cluster.register(registration(2, 100)));
    (cluster, session(1, 100), session(2, 100))
}

#[test]
fn a_wal_store_needs_version_16() {
    let (mut cluster, one, _) = two_nodes_at(version::V15);
    assert_eq!(rejected(cluster.propose(one, use_store(7))), Rejection::NeedsVersion(version::V16));
}

#[test]
fn a_wal_cannot_move_once_it_is_in_use() {
    let (mut cluster, one, two) = two_nodes_at(version::V16);
    applied(cluster.propose(one, use_store(7)));
    redundant(cluster.propose(one, use_store(7)));
    assert_eq!(rejected(cluster.propose(one, use_store(8))), Rejection::WalInUse(one));
    cluster.opened(two, "/s");
    assert_eq!(rejected(cluster.propose(two, use_store(7))), Rejection::WalInUse(two));
}

#[test]
fn the_location_is_kept_until_the_session_is_pruned() {
    let (mut cluster, one, old) = two_nodes_at(version::V16);
    applied(cluster.propose(old, use_store(7)));
    applied(cluster.register(registration(2, 200)));
    applied(cluster.recover(one, old, vec![], true));
    cluster.state = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
    assert_eq!(Vec::from_iter(cluster.state.wal_stores()), [(old, &store(7))]);

    let mut backup = cluster.state.clone();
    backup.detach(&[], 0);
    assert_eq!(backup.wal_store(old), None);

    applied(cluster.propose(one, Command::PruneSessions { sessions: vec![old] }));
    assert_eq!(cluster.state.wal_store(old), None);
}
