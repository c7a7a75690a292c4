//! Executes a session's planned actions, each in its own task, with at most one of each kind per
//! subscription.
//!
//! Locally issued wakes are found in the view like any other, so delivery does not depend on the request that
//! issued them.

use super::plan::{Action, Planner};
use super::slots::Slots;
use super::{Inner, RequestError, errors};
use headwater_node_env::count;
use headwater_node_metadata::{Subscribe, SubscriptionId, Tails};
use headwater_node_stream::Streams;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Interval for checking leases and retries.
const TICK: Duration = Duration::from_millis(200);
/// Minimum delay between rounds.
const MIN_DELAY: Duration = Duration::from_millis(5);
/// Sleep this many times as long as planning took, to bound its CPU share.
const SLEEP_RATIO: u32 = 10;
/// Delay after a failed proposal.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Runs for the lifetime of the session.
pub(crate) async fn run(inner: Arc<Inner>, streams: Streams, leads: impl Fn() -> bool) {
    let mut views = inner.log.views();
    let mut planner = Planner::new(streams.session());
    let mut busy: BTreeSet<(SubscriptionId, Option<u64>)> = BTreeSet::new();
    let mut slots = Slots::default();
    let mut tasks = JoinSet::new();
    let clock = inner.env.clock.clone();

    loop {
        views.borrow_and_update();
        let began = clock.monotonic();
        let no_subscriptions = inner.log.view().subscription_count() == 0;
        let ahead = if no_subscriptions { Vec::new() } else { streams.ahead() };
        // Take the view after `ahead`, so that it contains all those streams.
        let view = inner.log.view();
        // Lease expiry cannot be evaluated without cluster time.
        let actions = (inner.agreed_ms)().map(|now_ms| planner.plan(&view, &ahead, now_ms, &leads));

        for action in actions.into_iter().flatten() {
            let key = match &action {
                Action::Deliver(id, generation) => (*id, Some(*generation)),
                Action::Wake(id, _) => (*id, None),
            };
            if busy.contains(&key) {
                continue;
            }
            let delivered = view.subscription(key.0).filter(|_| matches!(action, Action::Deliver(..)));
            let root = delivered.map(|subscription| subscription.interest.root.clone());
            // A later round plans the delivery again.
            if root.as_ref().is_some_and(|root| !slots.try_take(root)) {
                continue;
            }

            busy.insert(key);
            let inner = inner.clone();
            let streams = streams.clone();
            tasks.spawn(async move {
                match action {
                    Action::Deliver(id, generation) => inner.deliver(&streams, id, generation).await,
                    Action::Wake(id, tails) => inner.wake(id, tails).await,
                }
                (key, root)
            });
        }

        let took = clock.monotonic().saturating_sub(began);
        clock.sleep(MIN_DELAY.max(took * SLEEP_RATIO)).await;
        let mut done = tokio::select! {
            biased;
            changed = views.changed() => if changed.is_err() { return } else { None },
            done = tasks.join_next(), if !tasks.is_empty() => done,
            () = streams.news(), if !no_subscriptions => None,
            () = clock.sleep(TICK), if !no_subscriptions => None,
        };

        // Reap every finished task, because its subscription cannot be woken again until then.
        while let Some(ended) = done.take().or_else(|| tasks.try_join_next()) {
            match ended {
                Ok((key, root)) => {
                    busy.remove(&key);
                    root.iter().for_each(|root| slots.release(root));
                }
                // Its subscription would never be woken again.
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => {}
            }
        }
    }
}

impl Inner {
    /// Issues a wake, unless a concurrent proposal already did.
    async fn wake(&self, subscription: SubscriptionId, tails: Tails) {
        let abandons = self.log.view().subscription(subscription).is_some_and(|it| it.wake.is_some());
        let wake = self.env.entropy.u128();
        let now_ms = self.agreed_ms().await;
        let timeout = self.log.view().subscription(subscription).and_then(|it| errors::timeout(it, now_ms));
        match self.propose(Subscribe::Wake { subscription, wake, tails, now_ms }).await {
            Ok((answer, true)) => {
                tracing::debug!(%subscription, ?answer, abandons, "wake command applied");
                if abandons {
                    count(&self.counters.abandoned_wakes);
                }
                if let Some(why) = timeout {
                    self.errors.record(subscription, now_ms, &why);
                }
            }
            // A concurrent proposal won.
            Ok((_, false)) | Err(RequestError::ByState(_)) => {}
            Err(why) => {
                tracing::debug!(%subscription, %why, "failed to issue a wake; will retry");
                self.env.clock.sleep(RETRY_DELAY).await;
            }
        }
    }
}
