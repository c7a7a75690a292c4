//! Pins, and the offline changes that backup and restore make to a state.

use super::*;

fn upgraded() -> (Cluster, Session) {
    let mut cluster = Cluster::default();
    cluster.entry(&Entry::Upgrade(version::V15));
    applied(
        cluster.register(Register { info: NodeInfo { protocol: 2, ..info(1, 1) }, ..registration(1, 10) }),
    );
    (cluster, session(1, 10))
}

#[test]
fn renewal_cancels_expiry_but_cannot_revive() {
    let (mut cluster, by) = upgraded();
    applied(cluster.propose(by, Command::Pin(PinCommand::Acquire(7))));
    let stale = cluster.state.pins().next().unwrap();
    applied(cluster.propose(by, Command::Pin(PinCommand::Renew(7))));
    redundant(cluster.propose(by, Command::Pin(PinCommand::Expire(stale))));
    let current = cluster.state.pins().next().unwrap();
    applied(cluster.propose(by, Command::Pin(PinCommand::Expire(current))));
    assert_eq!(rejected(cluster.propose(by, Command::Pin(PinCommand::Renew(7)))), Rejection::NoPin(7));
    assert!(!cluster.state.is_pinned());
}

#[test]
fn a_state_follows_the_runs_that_it_has_recorded_or_may_have_forgotten() {
    let mut cluster = Cluster::default();
    cluster.entry(&Entry::Upgrade(version::V23));
    let info = NodeInfo { protocol: version::to_protocol(version::V23).into(), ..info(1, 1) };
    applied(cluster.register(Register { info, ..registration(1, 10) }));
    let by = session(1, 10);
    let run = |destination, number| BackupRun { destination, number };
    let record = |destination, number| Command::Pin(PinCommand::Record(7, run(destination, number)));

    assert_eq!(rejected(cluster.propose(by, record(1, 4))), Rejection::NoPin(7));
    applied(cluster.propose(by, Command::Pin(PinCommand::Acquire(7))));
    let loaded = cluster.state.index();
    assert!(!cluster.state.follows_backup(run(1, 4), loaded));

    // The second record is that of a fenced run, or of a copy of the destination.
    applied(cluster.propose(by, record(1, 4)));
    applied(cluster.propose(by, record(1, 2)));
    assert!(cluster.state.follows_backup(run(1, 4), loaded));
    assert!(!cluster.state.follows_backup(run(1, 6), loaded));

    for destination in 2..=4 {
        applied(cluster.propose(by, record(destination, 0)));
    }
    assert_eq!(Vec::from_iter(cluster.state.backup_runs.map().keys().copied()), [2, 3, 4]);
    assert!(cluster.state.follows_backup(run(1, 4), loaded));
    assert!(!cluster.state.follows_backup(run(5, 0), cluster.state.index()));
}

#[test]
fn detach_commits_tails_and_removes_sessions() {
    let (mut cluster, by) = upgraded();
    let id = cluster.opened(by, "/a");
    applied(cluster.propose(by, Command::Pin(PinCommand::Acquire(7))));
    let mut state = cluster.state;
    state.detach(&[stream_run(id, 1, Some(run(session(0, 99), 0, 0, 5)))], 2_000);
    invariants::check(&state);
    assert_eq!((state.sessions().count(), state.all_retired().count(), state.totals().opened), (0, 0, 0));
    assert!(!state.is_pinned());

    state.branch(u64::MAX).unwrap();
    invariants::check(&state);
    let stream = state.stream(id).unwrap();
    assert_eq!((&stream.losses[..], stream.damaged), (&[(Position(5), id)][..], false));
}

#[test]
fn only_the_first_open_of_a_live_session_is_adopted() {
    let (mut cluster, by) = upgraded();
    let [new, deleted, released] = ["/new", "/deleted", "/released"].map(|name| cluster.create(by, name));
    applied(cluster.delete(by, deleted, 0));
    applied(cluster.open(by, released, 0));
    applied(cluster.release(by, released, 1, 0));
    let mut state = cluster.state;
    state.adopt_first_open(session(2, 10), new);
    assert_eq!(state.totals().opened, 0);
    for id in [new, deleted, released] {
        state.adopt_first_open(by, id);
    }
    invariants::check(&state);
    assert_eq!(Vec::from_iter(state.open_in(by)), [new]);
    assert_eq!(state.stream(new).unwrap().epoch, StreamEpoch(1));
}
