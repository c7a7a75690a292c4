//! Changing the settings of a subscription.

use super::*;
use crate::version::{V20, V21};

const NEW_URL: &str = "https://other.example/a/longer/path";

fn move_to(url: &str) -> SubscriptionChange {
    SubscriptionChange { url: Some(url.into()), ..SubscriptionChange::default() }
}

fn set_lease(lease_ms: u64) -> SubscriptionChange {
    SubscriptionChange { lease_ms: Some(lease_ms), ..SubscriptionChange::default() }
}

fn change(cluster: &mut Cluster, subscription: SubscriptionId, change: SubscriptionChange) -> Outcome {
    cluster.propose(ONE, Command::Subscribe(Subscribe::Change { subscription, change }))
}

/// A webhook with five unread bytes, whose first wake was issued at 10 ms.
fn with_a_wake(version: u32) -> (Cluster, SubscriptionId, StreamId) {
    let mut cluster = Cluster::at_version(version);
    let id = cluster.subscription(new("s", None, &["a"], hook()));
    let stream = cluster.opened(ONE, "/a");
    applied(cluster.commit_one(ONE, stream, 1, run(ONE, 1, 0, 5)));
    assert_eq!(cluster.wake(ONE, id, vec![], 10), woken(1, 10));
    (cluster, id, stream)
}

#[test]
fn version_20_refuses_a_change_and_keeps_its_bytes() {
    let (mut cluster, subscription, _) = with_a_wake(V20);
    let before = snapshot::encode(&cluster.state);

    let command = Command::Subscribe(Subscribe::Change { subscription, change: move_to(NEW_URL) });
    let outcome = cluster.state.apply_command(cluster.index, ONE, 0, &command, &cluster.placement);
    assert_eq!(rejected(outcome), Rejection::NeedsVersion(V21));
    assert_eq!(snapshot::encode(&cluster.state), before);
}

#[test]
fn a_change_keeps_the_cursors_the_wake_and_the_granted_lease() {
    let (mut cluster, id, stream) = with_a_wake(V21);
    let progress = ack(id, 1, 10, &[(stream, 2)], false, 20);
    assert_eq!(cluster.subscribe(ONE, Subscribe::Ack(progress)), Ok(Subscribed::Done));
    let before = cluster.of_subscription(id);

    let both = SubscriptionChange { lease_ms: Some(100), ..move_to(NEW_URL) };
    applied(change(&mut cluster, id, both.clone()));
    redundant(change(&mut cluster, id, both));
    let expected = Subscription { delivery: Delivery::Webhook(NEW_URL.into()), lease_ms: 100, ..before };
    assert_eq!(cluster.of_subscription(id), expected);

    for (now_ms, until_ms) in [(30, 20 + LEASE), (LEASE, LEASE + 100)] {
        let renewal = ack(id, 1, 10, &[], false, now_ms);
        assert_eq!(cluster.subscribe(ONE, Subscribe::Ack(renewal)), Ok(Subscribed::Done));
        assert_eq!(cluster.of_subscription(id).wake.map(|wake| wake.until_ms), Some(until_ms));
    }
}

#[test]
fn only_a_new_url_ends_the_backoff() {
    let (mut cluster, id, _) = with_a_wake(V21);
    let failed = Subscribe::Failed { subscription: id, generation: 1, again_ms: 60_000 };
    assert_eq!(cluster.subscribe(ONE, failed), Ok(Subscribed::Done));

    applied(change(&mut cluster, id, set_lease(5_000)));
    assert_eq!(cluster.state.due_subscriptions(20).count(), 0);

    applied(change(&mut cluster, id, move_to(NEW_URL)));
    assert_eq!(cluster.state.due_subscriptions(20).count(), 1);
    assert_eq!(cluster.wake(ONE, id, vec![], 20), woken(2, 20));
}

#[test]
fn a_create_may_repeat_the_original_or_the_current_settings() {
    let (mut cluster, id, _) = with_a_wake(V21);
    let link = Subscribe::Link { subscription: id, paths: BTreeSet::from(["b".into()]), tails: vec![] };
    assert_eq!(cluster.subscribe(ONE, link), Ok(Subscribed::Done));
    applied(change(&mut cluster, id, move_to("https://between.example/")));
    applied(change(&mut cluster, id, move_to(NEW_URL)));

    let at = |url: &str, paths: &[&str]| new("s", None, paths, Delivery::Webhook(url.into()));
    for same in [new("s", None, &["a"], hook()), at(NEW_URL, &["a"]), at(NEW_URL, &["a", "b"])] {
        redundant(cluster.propose(ONE, Command::Subscribe(Subscribe::Create(same))));
    }
    for other in [
        at("https://between.example/", &["a"]),
        at(NEW_URL, &["b"]),
        NewSubscription { lease_ms: LEASE + 1, ..at(NEW_URL, &["a"]) },
        NewSubscription { description: Some("other".into()), ..at(NEW_URL, &["a"]) },
    ] {
        assert_eq!(cluster.subscribe(ONE, Subscribe::Create(other)), Err(SubscriptionError::Taken));
    }
}

#[test]
fn the_original_settings_count_towards_the_limit_until_the_delete() {
    let (mut cluster, id, _) = with_a_wake(V21);
    let before = cluster.state.subscription_bytes();
    applied(change(&mut cluster, id, move_to(NEW_URL)));
    assert_eq!(cluster.state.subscription_bytes(), before + NEW_URL.len() as u64);

    assert_eq!(cluster.subscribe(ONE, Subscribe::Delete { subscription: id }), Ok(Subscribed::Done));
    assert_eq!(cluster.state.subscription_bytes(), 0);
    assert!(cluster.state.original_settings.map().is_empty());
}
