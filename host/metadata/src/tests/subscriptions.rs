//! Wakes, leases, generations and cursors.

#![allow(clippy::manual_is_multiple_of, reason = "a remainder is a case here, seldom a multiple")]

mod changes;

use super::*;
use crate::apply::MAX_OVERLAPPING_PATTERNS;
use crate::apply::subscriptions::MAX_FOLLOWED;
use std::collections::BTreeSet;
use std::sync::Arc;

const LEASE: u64 = 1_000;

fn new(name: &str, pattern: Option<&str>, paths: &[&str], delivery: Delivery) -> NewSubscription {
    let never = match &delivery {
        Delivery::WakeStream(path) => Some(path.clone()),
        Delivery::Webhook(_) => None,
    };
    let paths = paths.iter().map(|path| Arc::from(*path)).collect();
    NewSubscription {
        name: name.into(),
        interest: Interest { root: "/".into(), pattern: pattern.map(Arc::from), paths, never },
        delivery,
        lease_ms: LEASE,
        description: None,
        origin: Origin::Node(NodeId(1)),
        tails: vec![],
        now_ms: 1,
    }
}

fn hook() -> Delivery {
    Delivery::Webhook("https://worker.example/".into())
}

fn pull() -> Delivery {
    Delivery::WakeStream("wake".into())
}

fn key(n: u8) -> SigningKey {
    SigningKey { public: [n; 32], sealed: vec![n].into(), created_ms: 1 }
}

/// One command of each kind that version 14 has.
pub(super) fn one_of_each(subscription: SubscriptionId) -> [Subscribe; 10] {
    [
        Subscribe::Create(new("s", Some("**"), &[], hook())),
        Subscribe::Delete { subscription },
        Subscribe::Link { subscription, paths: BTreeSet::from(["a".into()]), tails: vec![] },
        Subscribe::Unlink { subscription, path: "a".into() },
        Subscribe::Wake { subscription, wake: 1, tails: vec![], now_ms: 1 },
        Subscribe::Delivered { subscription, generation: 1, now_ms: 1 },
        Subscribe::Failed { subscription, generation: 1, again_ms: 9 },
        Subscribe::Claim { subscription, worker: "w".into(), wake: 1, tails: vec![], now_ms: 1 },
        Subscribe::Ack(ack(subscription, 1, 1, &[], true, 1)),
        Subscribe::AddKey { key: key(1), known: 0 },
    ]
}

fn ack(
    subscription: SubscriptionId,
    generation: u64,
    wake: u128,
    acks: &[(StreamId, u64)],
    done: bool,
    now_ms: u64,
) -> Ack {
    let acks = acks.iter().map(|(stream, at)| (*stream, Position(*at))).collect();
    Ack { subscription, generation, wake, acks, done, next: wake + 1, tails: vec![], now_ms }
}

/// A valid or nearly valid command for random sequences.
pub(super) fn any(state: &State, (_, kind, which, x, y): (u8, u8, u8, u8, u8)) -> Subscribe {
    let all: Vec<_> = state.subscriptions.map().values().cloned().collect();
    let one = all.get(usize::from(which) % all.len().max(1)).cloned();
    let subscription = one.as_ref().map_or(SubscriptionId(u64::from(which)), |it| it.id);
    let generation = one.as_ref().map_or(0, |it| it.generation + u64::from(x % 16 == 15));
    let present = one.as_ref().and_then(|it| it.wake.clone()).map_or(0, |wake| wake.id);
    let now_ms = u64::from(x) * 40;
    let path: Arc<str> = (y % 24).to_string().into();
    let stream = state.stream_by_name(&format!("/{path}")).cloned();
    let tails: Tails = stream
        .iter()
        .filter(|_| x % 4 == 0)
        .map(|it| (it.id, Position(it.end.0 + u64::from(y % 3))))
        .collect();
    let wake = u128::from(x) << 8 | u128::from(y);

    match kind % 10 {
        0 | 1 => {
            let pattern = [None, Some("*"), Some("**"), Some("1")][usize::from(x % 4)];
            let delivery = if y % 2 == 0 { hook() } else { Delivery::WakeStream(path.clone()) };
            Subscribe::Create(NewSubscription {
                tails,
                ..new(&(which % 4).to_string(), pattern, &["2", &path], delivery)
            })
        }
        2 if x % 3 == 0 => Subscribe::Delete { subscription },
        2 => Subscribe::Link { subscription, paths: BTreeSet::from([path]), tails },
        3 if x % 3 == 0 => Subscribe::AddKey { key: key(y), known: u64::from(x % 4) },
        3 => {
            let linked = one.and_then(|it| it.interest.paths.iter().next().cloned());
            Subscribe::Unlink { subscription, path: linked.unwrap_or(path) }
        }
        4 | 5 => Subscribe::Wake { subscription, wake, tails, now_ms },
        6 if y % 2 == 0 => Subscribe::Delivered { subscription, generation, now_ms },
        6 => Subscribe::Failed { subscription, generation, again_ms: now_ms + 9 },
        7 => Subscribe::Claim { subscription, worker: path, wake, tails, now_ms },
        8 if state.version() >= version::V21 && y % 2 == 0 => {
            let change = SubscriptionChange {
                url: (x % 2 == 0).then(|| format!("https://worker.example/{path}").into()),
                lease_ms: (x % 3 == 0).then_some(LEASE + u64::from(y)),
                description: Some(if x % 5 == 0 {
                    DescriptionChange::Remove
                } else {
                    DescriptionChange::Set(path)
                }),
                origin: None,
            };
            Subscribe::Change { subscription, change }
        }
        _ => {
            let unread = state.unread(subscription).next().cloned().or(stream);
            let acks: Vec<_> =
                unread.iter().map(|it| (it.id, it.end.0 - u64::from(y % 4 == 0).min(it.end.0))).collect();
            Subscribe::Ack(Ack { tails, ..ack(subscription, generation, present, &acks, x % 2 == 0, now_ms) })
        }
    }
}

impl Cluster {
    fn subscribe(&mut self, by: Session, command: Subscribe) -> Result<Subscribed, SubscriptionError> {
        match self.propose(by, Command::Subscribe(command)) {
            Outcome::Applied(Answer::Subscribed(answer)) | Outcome::Redundant(Answer::Subscribed(answer)) => {
                Ok(answer)
            }
            Outcome::Rejected(Rejection::Subscription(why)) => Err(why),
            other => panic!("{other:?}"),
        }
    }

    fn subscription(&mut self, new: NewSubscription) -> SubscriptionId {
        match self.subscribe(ONE, Subscribe::Create(new)) {
            Ok(Subscribed::Subscription(id)) => id,
            other => panic!("{other:?}"),
        }
    }

    fn wake(&mut self, by: Session, subscription: SubscriptionId, tails: Tails, now_ms: u64) -> Subscribed {
        let wake = u128::from(now_ms);
        self.subscribe(by, Subscribe::Wake { subscription, wake, tails, now_ms }).expect("it exists")
    }

    fn of_subscription(&self, id: SubscriptionId) -> Subscription {
        (**self.state.subscription(id).expect("it exists")).clone()
    }

    fn acked(&self, id: SubscriptionId, stream: StreamId) -> u64 {
        self.of_subscription(id).acked(self.stream(stream)).0
    }
}

const ONE: Session = Session { node: NodeId(1), epoch: Epoch(100) };
const TWO: Session = Session { node: NodeId(2), epoch: Epoch(100) };

fn woken(generation: u64, wake: u128) -> Subscribed {
    Subscribed::Woken { generation, wake }
}

fn tail(stream: StreamId, at: u64) -> Tails {
    vec![(stream, Position(at))]
}

#[test]
fn only_new_data_triggers_a_wake() {
    let mut cluster = Cluster::of(2);
    let old = cluster.opened(ONE, "/events/old");
    applied(cluster.commit_one(ONE, old, 1, run(ONE, 1, 0, 10)));
    // The owner has more than is committed.
    let made = NewSubscription { tails: tail(old, 15), ..new("s", Some("events/*"), &[], hook()) };
    let s = cluster.subscription(made.clone());
    assert_eq!(cluster.acked(s, old), 15);
    assert_eq!(cluster.wake(ONE, s, vec![], 10), Subscribed::Idle);
    applied(cluster.commit_one(ONE, old, 1, run(ONE, 2, 10, 15)));
    assert_eq!(cluster.state.unread(s).count(), 0);
    let fresh =
        cluster.create_as(ONE, CreateStream { body: Some(run(ONE, 3, 0, 4)), ..create("/events/new") });
    assert_eq!(cluster.acked(s, fresh), 0, "a stream created later is read from its start");
    assert!(cluster.state.due_subscriptions(0).any(|it| it.id == s));
    assert_eq!(cluster.wake(ONE, s, vec![], 20), woken(1, 20));
    assert_eq!(cluster.of_subscription(s).wake.map(|wake| wake.cause), Some(fresh));
    let again = cluster.propose(TWO, Command::Subscribe(Subscribe::Create(made.clone())));
    assert_eq!(redundant(again), Answer::Subscribed(Subscribed::Subscription(s)));
    let other = NewSubscription { lease_ms: 2_000, ..made };
    assert_eq!(cluster.subscribe(ONE, Subscribe::Create(other)), Err(SubscriptionError::Taken));
}

#[test]
fn uncommitted_tail_triggers_one_wake() {
    let mut cluster = Cluster::of(2);
    let stream = cluster.opened(ONE, "/a");
    let s = cluster.subscription(new("s", Some("**"), &[], hook()));
    assert_eq!(cluster.wake(ONE, s, tail(stream, 5), 10), woken(1, 10));
    assert_eq!(cluster.wake(TWO, s, tail(stream, 6), 11), Subscribed::Done, "a wake is outstanding");
    assert_eq!(cluster.state.carried(ONE).count(), 1, "the issuer delivers it");
    let done = Ack { tails: tail(stream, 8), ..ack(s, 1, 10, &[(stream, 6)], true, 12) };
    assert_eq!(cluster.subscribe(TWO, Subscribe::Ack(done.clone())), Ok(woken(2, 11)), "8 is past 6");
    assert_eq!(
        cluster.subscribe(ONE, Subscribe::Ack(done)),
        Err(SubscriptionError::Fenced { generation: 2 })
    );
    let done = ack(s, 2, 11, &[(stream, 8)], true, 13);
    assert_eq!(cluster.subscribe(TWO, Subscribe::Ack(done)), Ok(Subscribed::Idle));
    applied(cluster.commit_one(ONE, stream, 1, run(ONE, 1, 0, 8)));
    assert_eq!(cluster.state.due_subscriptions(u64::MAX).count(), 0, "the committed data is acknowledged");
}

#[test]
fn stranded_wake_is_replaced() {
    let mut cluster = Cluster::of(2);
    let stream = cluster.opened(ONE, "/a");
    let s = cluster.subscription(new("s", Some("**"), &[], hook()));
    assert_eq!(cluster.wake(ONE, s, tail(stream, 5), 10), woken(1, 10));
    assert_eq!(cluster.state.stranded().count(), 0);
    applied(cluster.evict(TWO, ONE));
    assert_eq!(cluster.state.stranded().count(), 1);
    // Uncommitted data is unknown until the recovery commits it, so no wake is lost.
    assert_eq!(cluster.wake(TWO, s, vec![], 11), Subscribed::Idle);
    let found = recovered(stream, 1, Some(run(TWO, 1, 0, 5)));
    applied(cluster.recover(TWO, ONE, vec![found], true));
    assert!(cluster.state.due_subscriptions(0).any(|it| it.id == s));
    assert_eq!(cluster.wake(TWO, s, vec![], 12), woken(2, 12));
    assert_eq!(cluster.state.carried(TWO).count(), 1);
    // A delivered wake belongs to the worker and survives node failures.
    let delivered = Subscribe::Delivered { subscription: s, generation: 2, now_ms: 13 };
    assert_eq!(cluster.subscribe(TWO, delivered), Ok(Subscribed::Done));
    applied(cluster.register(registration(3, 100)));
    applied(cluster.evict(session(3, 100), TWO));
    assert_eq!(cluster.wake(session(3, 100), s, vec![], 14), Subscribed::Done);
}

#[test]
fn failed_delivery_delays_the_next_wake() {
    let mut cluster = Cluster::of(2);
    let stream = cluster.opened(ONE, "/a");
    applied(cluster.commit_one(ONE, stream, 1, run(ONE, 1, 0, 5)));
    let s = cluster.subscription(new("s", None, &["a"], hook()));
    applied(cluster.commit_one(ONE, stream, 1, run(ONE, 2, 5, 6)));
    for (n, at) in [(1, 1_000), (2, 3_000)] {
        assert_eq!(cluster.wake(ONE, s, vec![], at), woken(n, u128::from(at)));
        let failed = Subscribe::Failed { subscription: s, generation: n, again_ms: at + 2_000 };
        assert_eq!(cluster.subscribe(ONE, failed.clone()), Ok(Subscribed::Done));
        assert_eq!(cluster.subscribe(ONE, failed), Err(SubscriptionError::Fenced { generation: n }));
        assert_eq!(cluster.of_subscription(s).retry, Some(Retry { failures: n as u32, at_ms: at + 2_000 }));
        assert_eq!(cluster.wake(ONE, s, vec![], at + 1_999), Subscribed::Done);
        assert_eq!(cluster.state.due_subscriptions(at + 1_999).count(), 0);
        assert_eq!(cluster.state.due_subscriptions(at + 2_000).count(), 1);
    }
    assert_eq!(cluster.wake(ONE, s, vec![], 9_000), woken(3, 9_000));
    let delivered = Subscribe::Delivered { subscription: s, generation: 3, now_ms: 9_100 };
    assert_eq!(cluster.subscribe(ONE, delivered), Ok(Subscribed::Done));
    assert_eq!(cluster.of_subscription(s).retry, None);
    assert_eq!(cluster.state.due_subscriptions(9_099 + LEASE).count(), 0, "the worker has its lease");
    assert_eq!(cluster.wake(TWO, s, vec![], 9_100 + LEASE), woken(4, 9_100 + u128::from(LEASE)));
}

#[test]
fn claims_are_exclusive_and_fence_lost_workers() {
    let mut cluster = Cluster::of(2);
    let stream = cluster.opened(ONE, "/a");
    let s = cluster.subscription(new("s", Some("**"), &[], pull()));
    let claim = |worker: &str, wake, tails, now_ms| Subscribe::Claim {
        subscription: s,
        worker: worker.into(),
        wake,
        tails,
        now_ms,
    };

    assert_eq!(cluster.subscribe(ONE, claim("x", 1, vec![], 1)), Ok(Subscribed::Idle));
    assert_eq!(cluster.wake(ONE, s, tail(stream, 5), 10), woken(1, 10));
    let early = ack(s, 1, 10, &[], true, 11);
    assert_eq!(
        cluster.subscribe(ONE, Subscribe::Ack(early)),
        Err(SubscriptionError::Fenced { generation: 1 })
    );

    assert_eq!(
        cluster.subscribe(ONE, claim("x", 2, tail(stream, 5), 20)),
        Ok(woken(1, 10)),
        "it claims the pending wake"
    );
    let busy = SubscriptionError::Claimed { holder: "x".into(), generation: 1 };
    assert_eq!(cluster.subscribe(TWO, claim("y", 3, tail(stream, 5), 21)), Err(busy));

    let beat = ack(s, 1, 10, &[(stream, 3)], false, 900);
    assert_eq!(cluster.subscribe(TWO, Subscribe::Ack(beat)), Ok(Subscribed::Done));

    let over = 900 + LEASE;
    assert_eq!(
        cluster.subscribe(TWO, claim("y", 4, tail(stream, 5), over)),
        Ok(woken(2, 4)),
        "the lease has expired"
    );
    let late = ack(s, 1, 10, &[(stream, 5)], true, over);
    assert_eq!(
        cluster.subscribe(ONE, Subscribe::Ack(late)),
        Err(SubscriptionError::Fenced { generation: 2 })
    );
    assert_eq!(cluster.acked(s, stream), 3);

    // A release: done, without acknowledging anything.
    let release = Ack { tails: tail(stream, 5), ..ack(s, 2, 4, &[], true, over + 1) };
    assert_eq!(cluster.subscribe(ONE, Subscribe::Ack(release)), Ok(woken(3, 5)));
}

#[test]
fn unclaimed_wake_repeats_with_backoff() {
    let mut cluster = Cluster::of(1);
    let stream = cluster.opened(ONE, "/a");
    applied(cluster.commit_one(ONE, stream, 1, run(ONE, 1, 0, 5)));
    let s = cluster.subscription(new("s", Some("*"), &[], pull()));
    applied(cluster.commit_one(ONE, stream, 1, run(ONE, 2, 5, 6)));
    let mut now_ms = 10;
    for (generation, minutes) in (1..).zip([1, 2, 4, 8, 16, 32, 64, 64]) {
        assert_eq!(cluster.wake(ONE, s, vec![], now_ms), woken(generation, now_ms.into()));
        let delivered = Subscribe::Delivered { subscription: s, generation, now_ms };
        assert_eq!(cluster.subscribe(ONE, delivered), Ok(Subscribed::Done));
        now_ms += minutes * 60_000;
        assert_eq!(cluster.wake(ONE, s, vec![], now_ms - 1), Subscribed::Done);
        assert_eq!(cluster.state.due_subscriptions(now_ms - 1).count(), 0);
        assert_eq!(cluster.state.due_subscriptions(now_ms).count(), 1, "it is due");
    }
    let claim = Subscribe::Claim { subscription: s, worker: "w".into(), wake: 1, tails: vec![], now_ms };
    assert!(matches!(cluster.subscribe(ONE, claim), Ok(Subscribed::Woken { generation: 8, .. })));
    assert_eq!(cluster.of_subscription(s).wake.map(|wake| wake.until_ms), Some(now_ms + LEASE));
}

#[test]
fn claim_ends_wake_for_deleted_streams() {
    let mut cluster = Cluster::of(1);
    let stream = cluster.opened(ONE, "/a");
    let s = cluster.subscription(new("s", Some("*"), &[], pull()));
    assert_eq!(cluster.wake(ONE, s, tail(stream, 5), 10), woken(1, 10));
    applied(cluster.delete(ONE, stream, 1));
    let claim = Subscribe::Claim { subscription: s, worker: "w".into(), wake: 2, tails: vec![], now_ms: 11 };
    assert_eq!(cluster.subscribe(ONE, claim), Ok(Subscribed::Idle));
    let again = cluster.opened(ONE, "/a");
    assert_eq!(cluster.wake(ONE, s, tail(again, 1), 12), woken(2, 12), "so the next event is written");
}

#[test]
fn trimmed_data_triggers_no_wake() {
    let mut cluster = Cluster::of(1);
    let a = cluster.opened(ONE, "/a");
    let b = cluster.opened(ONE, "/b");
    let s = cluster.subscription(new("s", Some("*"), &[], hook()));
    for stream in [a, b] {
        applied(cluster.commit_one(ONE, stream, 1, run(ONE, stream.0, 0, 5)));
    }
    assert_eq!(cluster.wake(ONE, s, vec![], 10), woken(1, 10));
    applied(cluster.propose(ONE, Command::Trim { stream: a, start: Position(5) }));
    assert_eq!(cluster.state.unread(s).map(|stream| stream.id).collect::<Vec<_>>(), [b]);
    let done = ack(s, 1, 10, &[(b, 5)], true, 11);
    assert_eq!(cluster.subscribe(ONE, Subscribe::Ack(done)), Ok(Subscribed::Idle));
    assert_eq!(cluster.state.due_subscriptions(u64::MAX).count(), 0);
    applied(cluster.commit_one(ONE, a, 1, run(ONE, 9, 5, 6)));
    assert_eq!(cluster.wake(ONE, s, vec![], 12), woken(2, 12), "later data triggers a wake");
}

#[test]
fn ack_ignores_deleted_and_unlinked_streams() {
    let mut cluster = Cluster::of(1);
    let streams = ["/deleted", "/unlinked", "/kept", "/foreign"].map(|name| cluster.opened(ONE, name));
    let [deleted, unlinked, kept, foreign] = streams;
    let s = cluster.subscription(new("s", None, &["deleted", "unlinked", "kept"], hook()));
    for stream in streams {
        applied(cluster.commit_one(ONE, stream, 1, run(ONE, stream.0, 0, 5)));
    }
    assert_eq!(cluster.wake(ONE, s, vec![], 10), woken(1, 10));
    applied(cluster.delete(ONE, deleted, 1));
    let unlink = Subscribe::Unlink { subscription: s, path: "unlinked".into() };
    assert_eq!(cluster.subscribe(ONE, unlink), Ok(Subscribed::Done));
    let done = ack(s, 1, 10, &[(kept, 5), (foreign, 5)], true, 11);
    assert_eq!(cluster.subscribe(ONE, Subscribe::Ack(done)), Err(SubscriptionError::NotFollowed(foreign)));
    let done = ack(s, 1, 10, &[(deleted, 5), (unlinked, 5), (kept, 5)], true, 11);
    assert_eq!(cluster.subscribe(ONE, Subscribe::Ack(done)), Ok(Subscribed::Idle));
    assert_eq!(cluster.acked(s, kept), 5);
}

#[test]
fn links_are_independent_of_the_pattern() {
    let mut cluster = Cluster::of(1);
    let a = cluster.opened(ONE, "/e/a");
    let b = cluster.opened(ONE, "/b");
    for stream in [a, b] {
        applied(cluster.commit_one(ONE, stream, 1, run(ONE, stream.0, 0, 5)));
    }
    let s = cluster.subscription(new("s", Some("e/*"), &["later"], hook()));
    let link = |paths: &[&str]| {
        let paths = paths.iter().map(|path| Arc::from(*path)).collect();
        Subscribe::Link { subscription: s, paths, tails: vec![] }
    };

    assert_eq!(cluster.subscribe(ONE, link(&["b", "e/a"])), Ok(Subscribed::Done));
    assert_eq!((cluster.acked(s, a), cluster.acked(s, b)), (5, 5));
    applied(cluster.commit_one(ONE, b, 1, run(ONE, 9, 5, 6)));
    redundant(cluster.propose(ONE, Command::Subscribe(link(&["b"]))));
    assert_eq!(cluster.state.unread(s).map(|stream| stream.id).collect::<Vec<_>>(), [b]);

    for path in ["b", "e/a", "nowhere"] {
        let unlink = Subscribe::Unlink { subscription: s, path: path.into() };
        assert_eq!(cluster.subscribe(ONE, unlink), Ok(Subscribed::Done));
    }
    assert_eq!(cluster.state.unread(s).count(), 0);
    assert_eq!(cluster.acked(s, a), 5, "the pattern still matches it");

    let later = cluster.create_as(ONE, CreateStream { body: Some(run(ONE, 20, 0, 2)), ..create("/later") });
    assert_eq!(cluster.state.unread(s).map(|stream| stream.id).collect::<Vec<_>>(), [later]);

    assert_eq!(cluster.subscribe(ONE, Subscribe::Delete { subscription: s }), Ok(Subscribed::Done));
    assert_eq!(
        cluster.subscribe(ONE, Subscribe::Delete { subscription: s }),
        Err(SubscriptionError::Missing)
    );
    assert!(cluster.subscription(new("s", None, &["b"], hook())) > s, "an id is never used again");
}

#[test]
fn own_wake_stream_triggers_no_wake() {
    let mut cluster = Cluster::of(1);
    let s = cluster.subscription(new("s", Some("**"), &["wake"], pull()));
    let wake = cluster.opened(ONE, "/wake");
    applied(cluster.commit_one(ONE, wake, 1, run(ONE, 1, 0, 5)));
    assert_eq!(cluster.wake(ONE, s, tail(wake, 9), 1), Subscribed::Idle);
}

#[test]
fn only_one_concurrent_key_is_added() {
    let mut cluster = Cluster::of(2);
    applied(cluster.propose(ONE, Command::Subscribe(Subscribe::AddKey { key: key(1), known: 0 })));
    redundant(cluster.propose(TWO, Command::Subscribe(Subscribe::AddKey { key: key(2), known: 0 })));
    for known in 1..6 {
        applied(cluster.propose(TWO, Command::Subscribe(Subscribe::AddKey { key: key(9), known })));
    }
    let numbers: Vec<u64> = cluster.state.signing_keys().map(|(number, _)| number).collect();
    assert_eq!(numbers, [3, 4, 5, 6], "the last ones are kept");
}

#[test]
fn texts_and_patterns_have_limits() {
    let mut cluster = Cluster::of(1);
    let long = "x".repeat(5_000);
    for bad in [
        new(&long, Some("*"), &[], hook()),
        new("s", Some("a*"), &[], hook()),
        new("s", None, &[&long], hook()),
        new("s", Some("*"), &[], Delivery::Webhook(long.as_str().into())),
    ] {
        let answer = cluster.subscribe(ONE, Subscribe::Create(bad));
        assert!(matches!(answer, Err(SubscriptionError::TooLarge(_))), "{answer:?}");
    }
}

#[test]
fn total_subscription_size_is_limited() {
    let cluster = Cluster::of(1);
    // Bypasses the invariant checks after each command, which are slow on a state this large.
    let mut state = cluster.state.clone();
    let mut index = cluster.index;
    let mut subscribe = |command| {
        index += 1;
        state.apply_command(index, ONE, 0, &Command::Subscribe(command), &cluster.placement)
    };
    let no_room = Outcome::Rejected(Rejection::Subscription(SubscriptionError::NoRoom));
    // Each linked name stores another copy of the root.
    let root: Arc<str> = format!("/{}/", "x".repeat(4_000)).into();
    let paths: BTreeSet<Arc<str>> = (0..900).map(|n| n.to_string().into()).collect();
    let large = |name: usize| {
        let new = new(&name.to_string(), None, &[], hook());
        let interest = Interest { root: root.clone(), paths: paths.clone(), ..new.interest };
        Subscribe::Create(NewSubscription { interest, ..new })
    };
    let room = (0..100).take_while(|name| subscribe(large(*name)) != no_room).count();
    assert_eq!(room, 18, "of 3.8 MB each");
    let first = SubscriptionId(1);
    let link = || Subscribe::Link { subscription: first, paths: BTreeSet::from(["b".into()]), tails: vec![] };
    assert_eq!(subscribe(link()), no_room);
    assert!(matches!(subscribe(large(1)), Outcome::Redundant(_)), "it exists");
    assert!(matches!(subscribe(Subscribe::Delete { subscription: first }), Outcome::Applied(_)));
    assert!(matches!(subscribe(large(0)), Outcome::Applied(_)));
}

#[test]
fn overlapping_patterns_are_limited() {
    let cluster = Cluster::of(1);
    let mut state = cluster.state.clone();
    let mut index = cluster.index;
    let mut subscribe = |pattern: &str| {
        index += 1;
        let command =
            Command::Subscribe(Subscribe::Create(new(&index.to_string(), Some(pattern), &[], hook())));
        state.apply_command(index, ONE, 0, &command, &cluster.placement)
    };
    for n in 0..MAX_OVERLAPPING_PATTERNS {
        let pattern = ["a/b/**", "**", "a/*/c"][n % 3];
        assert!(matches!(subscribe(pattern), Outcome::Applied(_)), "{n}");
    }
    for pattern in ["**", "*/b", "a/**", "a/b/*", "a/b/c/d"] {
        let refused = subscribe(pattern);
        assert!(matches!(
            refused,
            Outcome::Rejected(Rejection::Subscription(SubscriptionError::TooLarge(_)))
        ));
    }
    assert!(matches!(subscribe("b/**"), Outcome::Applied(_)), "fewer patterns overlap there");
}

#[test]
fn from_version_18_a_pattern_may_match_any_number_of_streams() {
    for version in [version::V17, version::V18] {
        let mut cluster = Cluster::at_version(version);
        let by = session(1, 100);
        let [idle, busy, ahead] = ["/c/idle", "/c/busy", "/c/ahead"].map(|name| cluster.opened(by, name));
        for (number, stream) in (0..).zip([idle, busy, ahead]) {
            applied(cluster.commit_one(by, stream, 1, run(by, number, 0, 5)));
        }
        // Checking the invariants would visit every stream.
        let template =
            Stream { runs: Runs::default(), ownership: Ownership::Unplaced, ..cluster.stream(idle).clone() };
        let Cluster { mut state, placement, .. } = cluster;
        for number in 0..MAX_FOLLOWED {
            state.add_stream(Stream { name: format!("/c/{number}").into(), ..template.clone() });
        }
        let mut apply = |command| state.apply_command(9, by, 0, &command, &placement);
        let tails = vec![(ahead, Position(8))];
        let created = apply(Command::Subscribe(Subscribe::Create(NewSubscription {
            tails,
            ..new("s", Some("c/*"), &[], hook())
        })));
        if version == version::V17 {
            assert!(rejected(created).to_string().contains("more than 100000 streams"));
            continue;
        }
        let Answer::Subscribed(Subscribed::Subscription(id)) = applied(created) else { panic!() };
        let runs = [busy, ahead].map(|stream| stream_run(stream, 1, Some(run(by, 3, 5, 8)))).into();
        applied(apply(Command::Commit { runs, trim: WalSeq(0) }));

        let subscription = state.subscription(id).unwrap();
        assert_eq!(subscription.cursors.len(), 2);
        let acked = [idle, busy, ahead].map(|stream| subscription.acked(state.stream(stream).unwrap()).0);
        assert_eq!(acked, [5, 5, 8]);
        assert_eq!(Vec::from_iter(state.unread(id).map(|stream| stream.id)), [busy]);
    }
}
