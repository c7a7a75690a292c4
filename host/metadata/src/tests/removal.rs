//! Removed nodes and pruned sessions.

use super::*;

fn upgraded(nodes: u64) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.entry(&Entry::Upgrade(version::V15));
    for node in 1..=nodes {
        applied(cluster.register(registration(node, 100)));
    }
    cluster
}

fn remove(node: u64) -> Command {
    Command::RemoveNode { node: NodeId(node) }
}

fn prune(session: Session) -> Command {
    Command::PruneSessions { sessions: vec![session] }
}

#[test]
fn version_14_neither_removes_nor_prunes() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    for command in [remove(2), Command::ReadmitNode { node: NodeId(2) }, prune(one)] {
        assert_eq!(command.since(), version::V15);
        let outcome = cluster.state.apply_command(9, one, 0, &command, &cluster.placement);
        assert_eq!(rejected(outcome), Rejection::NeedsVersion(version::V15));
    }
    assert_eq!(cluster.state.session_state(session(1, 99)), SessionState::Unknown);
}

#[test]
fn removed_node_needs_readmission_and_new_epoch() {
    let mut cluster = upgraded(2);
    let one = session(1, 100);
    let two = session(2, 100);
    let stream = cluster.opened(two, "/s");
    applied(cluster.set(one, 2, None, Some(true)));
    applied(cluster.propose(two, remove(2)));
    redundant(cluster.propose(one, remove(2)));
    assert_eq!(cluster.state.waits_for_recovery(cluster.stream(stream)), Some(two));
    assert_eq!(rejected(cluster.propose(one, remove(1))), Rejection::LastNode(NodeId(1)));

    cluster.state = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
    assert_eq!(rejected(cluster.register(registration(2, 200))), Rejection::NodeRemoved(NodeId(2)));
    assert_eq!(rejected(cluster.set(one, 2, Some(3), None)), Rejection::NodeRemoved(NodeId(2)));

    applied(cluster.propose(one, Command::ReadmitNode { node: NodeId(2) }));
    redundant(cluster.propose(one, Command::ReadmitNode { node: NodeId(2) }));
    assert_eq!(rejected(cluster.register(registration(2, 100))), Rejection::EpochTaken(Epoch(100)));
    applied(cluster.register(registration(2, 200)));
    assert!(cluster.state.node(NodeId(2)).unwrap().takes_streams());
}

#[test]
fn a_crash_is_recorded_from_version_23_unless_the_node_was_shutting_down() {
    for (version, is_leaving, is_recorded) in
        [(version::V22, false, false), (version::V23, true, false), (version::V23, false, true)]
    {
        let mut cluster = Cluster::at_version(version);
        let node = session(7, 100);
        applied(cluster.register(registration(7, 100)));
        if is_leaving {
            applied(cluster.propose(node, Command::Leave));
        }
        cluster.entry(&Entry::Silent(node));
        applied(cluster.recover(session(1, 100), node, vec![], true));

        let state = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
        assert_eq!(state.crash_recovered_ms(node.node).is_some(), is_recorded, "{version} {is_leaving}");
    }
}

#[test]
fn a_pruned_session_stays_fenced() {
    let mut cluster = upgraded(2);
    let one = session(1, 100);
    let old = session(2, 100);
    applied(cluster.evict(one, old));
    applied(cluster.recover(one, old, vec![], true));
    // It is still the node's latest session.
    redundant(cluster.propose(one, prune(old)));
    applied(cluster.register(registration(2, 200)));
    applied(cluster.propose(one, prune(old)));
    assert_eq!(cluster.state.all_retired().count(), 0);

    let why = SessionState::Retired(RetiredBy::Replaced);
    assert_eq!(
        rejected(cluster.propose(old, Command::Leave)),
        Rejection::NotRegistered { session: old, why }
    );
    assert!(matches!(rejected(cluster.register(registration(2, 100))), Rejection::LowerEpoch { .. }));
    let continued = Register { continues: Some(old.epoch), ..registration(2, 300) };
    assert_eq!(rejected(cluster.register(continued)), Rejection::LaterProcess(Epoch(200)));
}

#[test]
fn a_session_is_kept_while_its_wal_is_needed() {
    let mut cluster = upgraded(3);
    let one = session(1, 100);
    let damaged = session(2, 100);
    let unexplained = session(3, 100);
    let stream = cluster.opened(damaged, "/s");
    for old in [damaged, unexplained] {
        applied(cluster.register(registration(old.node.0, 200)));
        redundant(cluster.propose(one, prune(old)));
    }
    applied(cluster.propose(one, Command::KeepLog { session: unexplained }));
    applied(cluster.recover(one, unexplained, vec![], true));
    redundant(cluster.propose(one, prune(unexplained)));

    applied(cluster.recover(
        one,
        damaged,
        vec![Recovered { damaged: true, ..recovered(stream, 1, None) }],
        true,
    ));
    redundant(cluster.propose(one, prune(damaged)));
    applied(cluster.delete(one, stream, 1));
    applied(cluster.propose(one, prune(damaged)));
}
