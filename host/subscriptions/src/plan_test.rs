//! Tests of wake planning.

use super::*;
use headwater_node_metadata::testing::*;
use headwater_node_metadata::*;

/// A subscription to everything, created by the first node.
fn subscribe(cluster: &mut Cluster, name: &str) -> SubscriptionId {
    let interest = Interest { root: "/".into(), pattern: Some("**".into()), ..Interest::default() };
    let new = NewSubscription {
        name: name.into(),
        interest,
        delivery: Delivery::Webhook("https://worker.example/".into()),
        lease_ms: 1_000,
        description: None,
        origin: Origin::Node(NodeId(1)),
        tails: Tails::new(),
        now_ms: 0,
    };
    match cluster.propose(session(1, 10), Command::Subscribe(Subscribe::Create(new))) {
        Outcome::Applied(Answer::Subscribed(Subscribed::Subscription(id))) => id,
        other => panic!("{other:?}"),
    }
}

fn wake(cluster: &mut Cluster, by: Session, subscription: SubscriptionId, tails: Tails, now_ms: u64) {
    let wake = Subscribe::Wake { subscription, wake: 1, tails, now_ms };
    let woken = cluster.propose(by, Command::Subscribe(wake));
    assert!(matches!(woken, Outcome::Applied(_)), "{woken:?}");
}

fn ahead(id: StreamId, end: u64) -> DurableEnd {
    DurableEnd { id, name: "/a".into(), end: Position(end) }
}

fn no_leader_check() -> bool {
    panic!("unexpected leadership check")
}

#[test]
fn stream_owner_wakes_its_subscriptions() {
    let mut cluster = three();
    let me = session(1, 10);
    let stream = cluster.open_stream(me, "/a");
    let id = subscribe(&mut cluster, "s");
    let mut planner = Planner::new(me);
    assert_eq!(planner.plan(&cluster.state.view(), &[], 1, no_leader_check), []);

    let ends = [ahead(stream, 5)];
    let tails = vec![(stream, Position(5))];
    let expected = [Action::Wake(id, tails.clone())];
    assert_eq!(planner.plan(&cluster.state.view(), &ends, 1, no_leader_check), expected);
    assert_eq!(
        planner.plan(&cluster.state.view(), &ends, 1, no_leader_check),
        expected,
        "repeated until the view has the wake"
    );

    wake(&mut cluster, me, id, tails, 1);
    assert_eq!(planner.plan(&cluster.state.view(), &ends, 1, no_leader_check), [Action::Deliver(id, 1)]);

    let delivered = Subscribe::Delivered { subscription: id, generation: 1, now_ms: 1 };
    cluster.propose(me, Command::Subscribe(delivered));
    let more = [ahead(stream, 9)];
    assert_eq!(planner.plan(&cluster.state.view(), &more, 1, no_leader_check), [], "a worker holds the wake");

    // The worker acknowledged only the first five, through another node.
    let acks = [(stream, Position(5))].into();
    let tails = Tails::new();
    let ack = Ack { subscription: id, generation: 1, wake: 1, acks, done: true, next: 2, tails, now_ms: 2 };
    cluster.propose(session(2, 10), Command::Subscribe(Subscribe::Ack(ack)));
    let rest = Action::Wake(id, vec![(stream, Position(9))]);
    assert_eq!(
        planner.plan(&cluster.state.view(), &more, 2, no_leader_check),
        [rest],
        "a new wake covers the rest"
    );
}

#[test]
fn late_subscription_is_woken_for_seen_appends() {
    let mut cluster = three();
    let me = session(1, 10);
    let stream = cluster.open_stream(me, "/a");
    let first = subscribe(&mut cluster, "first");
    let mut planner = Planner::new(me);
    let ends = [ahead(stream, 5)];
    assert_eq!(planner.plan(&cluster.state.view(), &ends, 1, no_leader_check).len(), 1);
    let second = subscribe(&mut cluster, "second");
    let woken: Vec<_> = planner.plan(&cluster.state.view(), &ends, 1, no_leader_check);
    let ids: Vec<_> = woken.iter().map(|it| if let Action::Wake(id, _) = it { *id } else { first }).collect();
    assert_eq!(ids, [first, second]);
}

/// With more streams than fit in one wake, those not acknowledged stay pending.
#[test]
fn pending_streams_span_several_wakes() {
    let mut cluster = three();
    let me = session(1, 10);
    let id = subscribe(&mut cluster, "s");
    let names = (0..MAX_WAKE_TAILS * 3).map(|number| format!("/{number}"));
    let mut ends: Vec<_> = names.map(|name| ahead(cluster.open_stream(me, &name), 5)).collect();
    let mut planner = Planner::new(me);
    for generation in 1..=3 {
        let woken = planner.plan(&cluster.state.view(), &ends, 1, no_leader_check);
        let [Action::Wake(_, tails)] = &*woken else { panic!("{woken:?}") };
        assert_eq!(tails.len(), MAX_WAKE_TAILS);
        wake(&mut cluster, me, id, tails.clone(), 1);
        assert_eq!(
            planner.plan(&cluster.state.view(), &ends, 1, no_leader_check),
            [Action::Deliver(id, generation)]
        );
        let acks = tails.iter().copied().collect();
        let tails = Tails::new();
        let ack = Ack { subscription: id, generation, wake: 1, acks, done: true, next: 2, tails, now_ms: 2 };
        cluster.propose(me, Command::Subscribe(Subscribe::Ack(ack)));
    }
    assert_eq!(planner.plan(&cluster.state.view(), &ends, 1, no_leader_check), []);
    ends[0].end = Position(6);
    let last = [Action::Wake(id, vec![(ends[0].id, Position(6))])];
    assert_eq!(planner.plan(&cluster.state.view(), &ends, 1, no_leader_check), last);
}

#[test]
fn leader_reissues_wakes_of_ended_sessions() {
    let mut cluster = three();
    let owner = session(1, 10);
    let leader = session(2, 10);
    let stream = cluster.open_stream(owner, "/a");
    let id = subscribe(&mut cluster, "s");
    wake(&mut cluster, owner, id, vec![(stream, Position(5))], 1);
    let mut planner = Planner::new(leader);
    assert_eq!(planner.plan(&cluster.state.view(), &[], 1, no_leader_check), []);
    cluster.apply(Entry::Silent(owner));
    let replace = [Action::Wake(id, Tails::new())];
    assert_eq!(planner.plan(&cluster.state.view(), &[], 1, || false), []);
    assert_eq!(planner.plan(&cluster.state.view(), &[], 1, || true), replace, "its session has ended");
}

#[test]
fn wake_is_reissued_after_lease_expiry() {
    let mut cluster = three();
    let me = session(1, 10);
    let stream = cluster.open_stream(me, "/a");
    let id = subscribe(&mut cluster, "s");
    wake(&mut cluster, me, id, vec![(stream, Position(5))], 1_000);
    let delivered = Subscribe::Delivered { subscription: id, generation: 1, now_ms: 1_000 };
    cluster.propose(me, Command::Subscribe(delivered));
    let mut planner = Planner::new(me);
    assert_eq!(planner.plan(&cluster.state.view(), &[], 1_999, no_leader_check), []);
    let replace = [Action::Wake(id, Tails::new())];
    assert_eq!(planner.plan(&cluster.state.view(), &[], 2_000, || true), replace);
}
