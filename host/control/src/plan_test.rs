//! Tests of recovery scheduling and transfer planning.

use super::*;
use headwater_metadata::testing::*;
use headwater_metadata::*;

fn plan_for(cluster: &Cluster, me: Session, held: &LockIdentity, known_for: Duration) -> Vec<Action> {
    let view = cluster.state.view();
    let known_for = view.unrecovered().map(|ended| (ended.session, known_for)).collect();
    let arrived = &BTreeSet::new();
    plan(&Facts { view: &view, me, lock: held, known_for: &known_for, arrived })
}

#[test]
fn a_restarted_node_recovers_its_own_session_at_once_when_it_holds_the_lock() {
    let mut cluster = three();
    cluster.register(session(1, 20));
    let recover = vec![Action::Recover(session(1, 10))];
    assert_eq!(plan_for(&cluster, session(1, 20), &lock(1), Duration::ZERO), recover);
    // Another directory proves nothing: the old process may hold a lease.
    assert_eq!(plan_for(&cluster, session(1, 20), &lock(9), Duration::from_millis(1_999)), []);
    assert_eq!(plan_for(&cluster, session(1, 20), &lock(9), Duration::from_secs(2)), recover);
}

/// The same device and inode on another machine, or after another boot: it is not the lock that was held.
#[test]
fn att_19_c_only_the_very_lock_of_the_session_spares_its_lease() {
    let mut cluster = three();
    cluster.register(session(1, 20));
    let held = lock(1);
    let elsewhere = LockIdentity { boot: "another machine".into(), ..held.clone() };
    let recover = vec![Action::Recover(session(1, 10))];
    assert_eq!(plan_for(&cluster, session(1, 20), &held, Duration::ZERO), recover);
    assert_eq!(plan_for(&cluster, session(1, 20), &elsewhere, Duration::from_millis(1_999)), []);
    assert_eq!(plan_for(&cluster, session(1, 20), &elsewhere, Duration::from_secs(2)), recover);
}

#[test]
fn att_09_c_a_session_that_a_person_ended_is_recovered_when_its_lease_is_over() {
    let mut cluster = three();
    cluster.propose(session(1, 10), Command::Evict { session: session(3, 10), silent: false });
    let turns = |known_for| {
        [1, 2].map(|node| !plan_for(&cluster, session(node, 10), &lock(node), known_for).is_empty())
    };
    assert_eq!(turns(Duration::from_millis(1_999)), [false, false], "a lease may still run");
    assert_eq!(turns(Duration::from_secs(2)).iter().filter(|t| **t).count(), 1, "one node recovers");
    assert_eq!(turns(Duration::from_secs(5)), [true, true], "the next one takes it up");
}

/// A third of a long eviction time is a long lease, whatever the recoverer was started with.
#[test]
fn a_recovery_waits_for_the_lease_that_the_session_ran_with() {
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
fn nobody_waits_for_the_lease_of_a_session_that_was_silent() {
    let mut cluster = three();
    cluster.apply(Entry::Silent(session(3, 10)));
    let turns = |known_for| {
        [1, 2].map(|node| !plan_for(&cluster, session(node, 10), &lock(node), known_for).is_empty())
    };
    assert_eq!(turns(Duration::ZERO).iter().filter(|t| **t).count(), 1, "one node recovers, at once");
    assert_eq!(turns(EVICT_AFTER), [true, true], "the next one takes it up");
}

/// A node that restarts again and again recovers nothing; its first session's clock runs all the while.
#[test]
fn att_14_c_a_claim_on_own_streams_ends_however_often_the_node_restarts() {
    let mut cluster = three();
    cluster.register(session(3, 20));
    cluster.register(session(3, 30));
    let early = plan_for(&cluster, session(1, 10), &lock(1), Duration::from_secs(3));
    assert_eq!(early, [], "the node itself comes first");
    let late = plan_for(&cluster, session(1, 10), &lock(1), Duration::from_secs(9));
    assert!(late.contains(&Action::Disown(session(3, 10))), "{late:?}");
    assert!(late.contains(&Action::Recover(session(3, 10))), "{late:?}");
    // What was retired just now is left to the node for as long.
    let view = cluster.state.view();
    let known_for = BTreeMap::from([(session(3, 10), Duration::from_secs(9))]);
    let (held, arrived) = (lock(1), BTreeSet::new());
    let facts =
        Facts { view: &view, me: session(1, 10), lock: &held, known_for: &known_for, arrived: &arrived };
    assert!(plan(&facts).iter().all(|action| !matches!(action, Action::Disown(of) if *of == session(3, 20))));
}

#[test]
fn streams_on_their_way_are_handed_over_by_their_source_alone() {
    let mut cluster = three();
    let (n1, n2) = (session(1, 10), session(2, 10));
    let stream = cluster.open_stream(n1, "/a");
    cluster.open_stream(n1, "/b");
    let transfer = Command::Transfer { stream, epoch: StreamEpoch(1), target: NodeId(2) };
    assert!(matches!(cluster.propose(n2, transfer), Outcome::Applied(_)));
    assert_eq!(plan_for(&cluster, n1, &lock(1), Duration::ZERO), [Action::HandOver(stream)]);
    assert_eq!(plan_for(&cluster, n2, &lock(2), Duration::ZERO), []);
}

#[test]
fn a_draining_node_is_emptied_while_somebody_can_take_its_streams() {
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
    assert_eq!(plan_for(&cluster, n1, &lock(1), Duration::ZERO), [], "nobody could take anything");
    assert!(matches!(cluster.propose(n1, undrain(3)), Outcome::Applied(_)));
    let transfer = Command::Transfer { stream, epoch: StreamEpoch(1), target: NodeId(3) };
    assert!(matches!(cluster.propose(n1, transfer), Outcome::Applied(_)));
    let left = [Action::HandOver(stream), Action::PlaceAgain(placed)];
    assert_eq!(
        plan_for(&cluster, n1, &lock(1), Duration::ZERO),
        left,
        "what is on its way is not moved again"
    );
}

#[test]
fn a_move_to_a_node_that_takes_nothing_any_more_is_taken_back() {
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
fn what_another_node_let_go_of_for_this_one_is_opened() {
    let cluster = three();
    let (view, arrived) = (cluster.state.view(), BTreeSet::from([StreamId(7)]));
    let (me, known_for) = (session(1, 10), BTreeMap::new());
    let facts = Facts { view: &view, me, lock: &lock(1), known_for: &known_for, arrived: &arrived };
    assert_eq!(plan(&facts), [Action::PreOpen(StreamId(7))]);
}
