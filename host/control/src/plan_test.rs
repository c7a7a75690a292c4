//! Tests of recovery scheduling and transfer planning.

use super::*;
use headwater_node_metadata::testing::*;
use headwater_node_metadata::*;

fn plan_for(cluster: &Cluster, me: Session, held: &LockIdentity, known_for: Duration) -> Vec<Action> {
    let view = cluster.state.view();
    let known_for = view.unrecovered().map(|ended| (ended.session, known_for)).collect();
    let arrived = &BTreeSet::new();
    plan(&Facts { view: &view, me, lock: held, known_for: &known_for, arrived })
}

#[test]
fn restart_with_the_same_lock_recovers_immediately() {
    let mut cluster = three();
    cluster.register(session(1, 20));
    let recover = vec![Action::Recover(session(1, 10))];
    assert_eq!(plan_for(&cluster, session(1, 20), &lock(1), Duration::ZERO), recover);
    // Another directory proves nothing: the old process may hold a lease.
    assert_eq!(plan_for(&cluster, session(1, 20), &lock(9), Duration::from_millis(1_999)), []);
    assert_eq!(plan_for(&cluster, session(1, 20), &lock(9), Duration::from_secs(2)), recover);
}

/// The same device and inode on another machine, or after a reboot, is a different lock.
///
/// Cases: ATT-19c.
#[test]
fn only_the_same_lock_skips_the_lease_wait() {
    let mut cluster = three();
    cluster.register(session(1, 20));
    let held = lock(1);
    let elsewhere = LockIdentity { boot: "another machine".into(), ..held.clone() };
    let recover = vec![Action::Recover(session(1, 10))];
    assert_eq!(plan_for(&cluster, session(1, 20), &held, Duration::ZERO), recover);
    assert_eq!(plan_for(&cluster, session(1, 20), &elsewhere, Duration::from_millis(1_999)), []);
    assert_eq!(plan_for(&cluster, session(1, 20), &elsewhere, Duration::from_secs(2)), recover);
}

/// Cases: ATT-09c.
#[test]
fn manual_eviction_waits_for_the_lease() {
    let mut cluster = three();
    cluster.propose(session(1, 10), Command::Evict { session: session(3, 10), silent: false });
    let turns = |known_for| {
        [1, 2].map(|node| !plan_for(&cluster, session(node, 10), &lock(node), known_for).is_empty())
    };
    assert_eq!(turns(Duration::from_millis(1_999)), [false, false], "a lease may still run");
    assert_eq!(turns(Duration::from_secs(2)).iter().filter(|t| **t).count(), 1, "one node recovers");
    assert_eq!(turns(Duration::from_secs(5)), [true, true], "the next node takes over");
}

/// The lease is a third of the session's eviction timeout, regardless of the recovering node's settings.
#[test]
fn recovery_waits_for_the_sessions_own_lease() {
    let mut cluster = three();
    cluster.register_with(session(3, 20), Duration::from_secs(30));
    cluster.propose(session(1, 10), Command::Evict { session: session(3, 20), silent: false });
    let recovers = |known_for| {
        let plans = [1, 2].map(|node| plan_for(&cluster, session(node, 10), &lock(node), known_for));
        plans.into_iter().flatten().filter(|it| *it == Action::Recover(session(3, 20))).count()
    };
    assert_eq!((recovers(Duration::from_millis(19_999)), recovers(Duration::from_secs(20))), (0, 1));
}

#[test]
fn unresponsive_session_needs_no_lease_wait() {
    let mut cluster = three();
    cluster.apply(Entry::Silent(session(3, 10)));
    let turns = |known_for| {
        [1, 2].map(|node| !plan_for(&cluster, session(node, 10), &lock(node), known_for).is_empty())
    };
    assert_eq!(turns(Duration::ZERO).iter().filter(|t| **t).count(), 1, "one node recovers immediately");
    assert_eq!(turns(EVICT_AFTER), [true, true], "the next node takes over");
}

/// A node in a restart loop recovers nothing, so the timer of its first session keeps running.
///
/// Cases: ATT-14c.
#[test]
fn recovery_priority_expires_despite_restarts() {
    let mut cluster = three();
    cluster.register(session(3, 20));
    cluster.register(session(3, 30));
    let early = plan_for(&cluster, session(1, 10), &lock(1), Duration::from_secs(3));
    assert_eq!(early, [], "the node itself comes first");
    let late = plan_for(&cluster, session(1, 10), &lock(1), Duration::from_secs(9));
    assert!(late.contains(&Action::Disown(session(3, 10))), "{late:?}");
    assert!(late.contains(&Action::Recover(session(3, 10))), "{late:?}");
    // The node gets the same time for a session that was just retired.
    let view = cluster.state.view();
    let known_for = BTreeMap::from([(session(3, 10), Duration::from_secs(9))]);
    let held = lock(1);
    let arrived = BTreeSet::new();
    let facts =
        Facts { view: &view, me: session(1, 10), lock: &held, known_for: &known_for, arrived: &arrived };
    assert!(plan(&facts).iter().all(|action| !matches!(action, Action::Disown(of) if *of == session(3, 20))));
}

#[test]
fn only_the_source_performs_a_transfer() {
    let mut cluster = three();
    let n1 = session(1, 10);
    let n2 = session(2, 10);
    let stream = cluster.open_stream(n1, "/a");
    cluster.open_stream(n1, "/b");
    let transfer = Command::Transfer { stream, epoch: StreamEpoch(1), target: NodeId(2) };
    assert!(matches!(cluster.propose(n2, transfer), Outcome::Applied(_)));
    assert_eq!(plan_for(&cluster, n1, &lock(1), Duration::ZERO), [Action::HandOver(stream)]);
    assert_eq!(plan_for(&cluster, n2, &lock(2), Duration::ZERO), []);
}

#[test]
fn drain_proceeds_while_candidates_exist() {
    let mut cluster = three();
    let n1 = session(1, 10);
    let stream = cluster.open_stream(n1, "/a");
    let placed = cluster.create(n1, "/b");
    assert!(matches!(cluster.propose(n1, Command::Place { stream: placed }), Outcome::Applied(_)));
    let again = Command::Transfer { stream: placed, epoch: StreamEpoch(0), target: NodeId(1) };
    cluster.propose(n1, again);
    cluster.propose(n1, drain(1));
    assert_eq!(plan_for(&cluster, n1, &lock(1), Duration::ZERO), [Action::Empty, Action::PlaceAgain(placed)]);
    cluster.propose(n1, drain(2));
    cluster.propose(n1, drain(3));
    assert_eq!(plan_for(&cluster, n1, &lock(1), Duration::ZERO), [], "no node is a candidate");
    assert!(matches!(cluster.propose(n1, undrain(3)), Outcome::Applied(_)));
    let transfer = Command::Transfer { stream, epoch: StreamEpoch(1), target: NodeId(3) };
    assert!(matches!(cluster.propose(n1, transfer), Outcome::Applied(_)));
    let left = [Action::HandOver(stream), Action::PlaceAgain(placed)];
    assert_eq!(
        plan_for(&cluster, n1, &lock(1), Duration::ZERO),
        left,
        "a pending transfer is not planned again"
    );
}

#[test]
fn a_draining_node_hands_over_more_streams_at_once() {
    let mut cluster = three();
    let n1 = session(1, 10);
    for number in 0..=MAX_DRAIN_TRANSFERS {
        let stream = cluster.open_stream(n1, &format!("/{number}"));
        cluster.propose(n1, Command::Transfer { stream, epoch: StreamEpoch(1), target: NodeId(2) });
    }
    assert_eq!(plan_for(&cluster, n1, &lock(1), Duration::ZERO).len(), MAX_CONCURRENT_TRANSFERS);
    cluster.propose(n1, drain(1));
    assert_eq!(plan_for(&cluster, n1, &lock(1), Duration::ZERO).len(), MAX_DRAIN_TRANSFERS);
}

#[test]
fn transfer_to_a_non_candidate_is_cancelled() {
    let mut cluster = three();
    let n1 = session(1, 10);
    let stream = cluster.open_stream(n1, "/a");
    let transfer = Command::Transfer { stream, epoch: StreamEpoch(1), target: NodeId(2) };
    assert!(matches!(cluster.propose(n1, transfer), Outcome::Applied(_)));
    for refusal in [drain(2), slots(2, 0)] {
        cluster.propose(n1, refusal);
        assert_eq!(plan_for(&cluster, n1, &lock(1), Duration::ZERO), [Action::Withdraw(stream)]);
        cluster.propose(n1, undrain(2));
        cluster.propose(n1, slots(2, 1));
    }
    cluster.propose(session(2, 10), Command::Leave);
    assert_eq!(plan_for(&cluster, n1, &lock(1), Duration::ZERO), [Action::Withdraw(stream)]);
}

#[test]
fn target_opens_a_released_stream() {
    let cluster = three();
    let view = cluster.state.view();
    let arrived = BTreeSet::from([StreamId(7)]);
    let me = session(1, 10);
    let known_for = BTreeMap::new();
    let facts = Facts { view: &view, me, lock: &lock(1), known_for: &known_for, arrived: &arrived };
    assert_eq!(plan(&facts), [Action::PreOpen(StreamId(7))]);
}
