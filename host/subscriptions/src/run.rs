//! Does what `plan.rs` decides, for one session: each thing in a task of its own, one of a kind for each
//! subscription at a time. Decides nothing.
//!
//! A wake that was issued here is found in the view like any other, so it does not matter whose request it
//! was that issued it, or whether that one has gone.

use super::plan::{Action, Attention};
use super::{Inner, Refused};
use headwater_env::count;
use headwater_metadata::{Subscribe, SubscriptionId, Tails};
use headwater_node_stream::Streams;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Leases and retries are looked after this often.
const TICK: Duration = Duration::from_millis(200);
/// Between two looks.
const PAUSE: Duration = Duration::from_millis(5);
/// Looking takes a share of the time at most, however many streams have news: one in so many parts.
const SHARE: u32 = 10;
/// Pause after the metadata log gave no answer.
const RETRY: Duration = Duration::from_millis(500);

/// Works as long as the session lasts.
pub async fn run(inner: Arc<Inner>, streams: Streams, leads: impl Fn() -> bool) {
    let mut views = inner.log.views();
    let mut attention = Attention::new(streams.session());
    let mut busy: BTreeSet<(SubscriptionId, Option<u64>)> = BTreeSet::new();
    let mut tasks = JoinSet::new();
    let clock = inner.env.clock.clone();
    loop {
        views.borrow_and_update();
        let began = clock.monotonic();
        let nobody = inner.log.view().subscription_count() == 0;
        let ahead = if nobody { Vec::new() } else { streams.ahead() };
        // Not older than what is ahead: it has all of those streams.
        let view = inner.log.view();
        // Whose lease is over is not known before the time is.
        let actions = (inner.agreed_ms)().map(|now_ms| attention.look(&view, &ahead, now_ms, &leads));
        for action in actions.into_iter().flatten() {
            let key = match &action {
                Action::Deliver(id, generation) => (*id, Some(*generation)),
                Action::Wake(id, _) => (*id, None),
            };
            if busy.insert(key) {
                let (inner, streams) = (inner.clone(), streams.clone());
                tasks.spawn(async move {
                    match action {
                        Action::Deliver(id, generation) => inner.deliver(&streams, id, generation).await,
                        Action::Wake(id, tails) => inner.wake(id, tails).await,
                    }
                    key
                });
            }
        }
        let took = clock.monotonic().saturating_sub(began);
        clock.sleep(PAUSE.max(took * SHARE)).await;
        let mut done = tokio::select! {
            biased;
            changed = views.changed() => if changed.is_err() { return } else { None },
            done = tasks.join_next(), if !tasks.is_empty() => done,
            () = streams.news(), if !nobody => None,
            () = clock.sleep(TICK), if !nobody => None,
        };
        // All that have ended, however many: a subscription is not woken again before.
        while let Some(ended) = done.take().or_else(|| tasks.try_join_next()) {
            if let Ok(key) = ended {
                busy.remove(&key);
            }
        }
    }
}

impl Inner {
    /// Issues a wake, unless somebody else was faster.
    async fn wake(&self, subscription: SubscriptionId, tails: Tails) {
        let abandons = self.log.view().subscription(subscription).is_some_and(|it| it.wake.is_some());
        let (wake, now_ms) = (self.env.entropy.u128(), self.agreed_ms().await);
        match self.propose(Subscribe::Wake { subscription, wake, tails, now_ms }).await {
            Ok((answer, true)) => {
                tracing::debug!(%subscription, ?answer, abandons, "looked after a subscription");
                if abandons {
                    count(&self.counters.abandoned_wakes);
                }
            }
            // Somebody else was faster.
            Ok((_, false)) | Err(Refused::ByState(_)) => {}
            Err(why) => {
                tracing::debug!(%subscription, %why, "a subscription is not woken yet");
                self.env.clock.sleep(RETRY).await;
            }
        }
    }
}
