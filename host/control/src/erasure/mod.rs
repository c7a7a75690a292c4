//! Decides when this node erases deleted data: on request, and on a schedule while it is the leader. See
//! `docs/design/lifecycle.md`.
//!
//! An attempt depends only on the metadata and the store, so any node can repeat it.

mod attempt;

use crate::Controller;
use headwater_node_admin_api::purge::{Purge, PurgeStep};
use headwater_node_env::Backoff;
use headwater_node_metadata::View;
use headwater_node_stream::Streams;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// A process that has run for less may be a container that soon stops again.
const SHORT_UPTIME: Duration = Duration::from_secs(600);
/// An erasure that is recorded further in the future had a wrong clock, and does not delay the next.
const MAX_CLOCK_ERROR: Duration = Duration::from_secs(3600);
/// How often a node checks whether it has to erase. Before the first check, expiry and retention catch up.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const MIN_RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);

/// The erasures of one process.
#[derive(Default)]
pub struct Erasures {
    state: Mutex<State>,
    requested: Notify,
}

#[derive(Default)]
struct State {
    /// The log index up to which an operator has asked for erasure.
    wanted: u64,
    /// The last complete erasure.
    done: Purge,
    /// The one in progress. Its figures cover all attempts.
    current: Purge,
}

impl Controller {
    /// An erasure is due after half the deadline. The rest is for the work and for failures.
    fn is_erasure_due(&self, uptime: Duration) -> bool {
        let view = self.metadata.view();
        if uptime < CHECK_INTERVAL || !self.metadata.status().is_leader {
            return false;
        }
        if view.last_erasure().is_none() && uptime >= SHORT_UPTIME {
            return true;
        }
        let Some(since_ms) = unerased_since_ms(&view) else { return false };
        let now_ms = self.env.now_ms();
        match now_ms.checked_sub(since_ms) {
            Some(age) => Duration::from_millis(age) >= view.erasure_deadline() / 2,
            None => Duration::from_millis(since_ms - now_ms) > MAX_CLOCK_ERROR,
        }
    }

    /// Makes sure that this node erases what was deleted up to a log index, and returns the progress. The local
    /// view must have reached the index.
    pub fn purge(&self, index: u64) -> Purge {
        let erasures = &self.erasures;
        let mut state = erasures.state.lock();
        let is_done = state.done.step == PurgeStep::Done && state.done.index >= index;
        let mut purge = if is_done { state.done.clone() } else { state.current.clone() };
        purge.index = index;
        if !is_done {
            state.wanted = state.wanted.max(index).max(1);
            erasures.requested.notify_one();
        }
        purge
    }
}

impl Erasures {
    /// How long deleted data may have remained, and what holds this node's erasure up.
    pub fn age(&self, view: &View, now_ms: u64) -> (Duration, Vec<String>) {
        let since_ms = unerased_since_ms(view).unwrap_or(now_ms);
        let age = Duration::from_millis(now_ms.saturating_sub(since_ms));
        (age, self.state.lock().current.blockers.clone())
    }

    fn update(&self, change: impl FnOnce(&mut Purge)) {
        change(&mut self.state.lock().current);
    }

    fn is_requested(&self) -> bool {
        let state = self.state.lock();
        state.wanted > state.done.index
    }

    fn finish(&self, index: u64) {
        let state = &mut *self.state.lock();
        state.done = std::mem::take(&mut state.current);
        (state.done.index, state.done.step) = (index, PurgeStep::Done);
        let Purge { rewritten_objects, copied_bytes, .. } = state.done;
        tracing::info!(index, rewritten_objects, copied_bytes, "erased deleted data");
    }
}

/// Everything that was deleted before this time is gone. In Unix milliseconds.
fn unerased_since_ms(view: &View) -> Option<u64> {
    view.last_erasure().map(|last| last.started_ms).or_else(|| view.oldest_data_ms())
}

/// Runs until cancelled.
pub(crate) async fn run(controller: Arc<Controller>, streams: Streams) {
    let env = &controller.env;
    let erasures = &controller.erasures;
    let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
    let started = env.clock.monotonic();

    loop {
        let uptime = env.clock.monotonic().saturating_sub(started);
        let delay = if controller.is_erasure_due(uptime) || erasures.is_requested() {
            let is_urgent = uptime < SHORT_UPTIME;
            match attempt::run(&controller, &streams, is_urgent).await {
                Ok(index) => {
                    erasures.finish(index);
                    backoff.reset();
                    continue;
                }
                Err(blockers) => {
                    tracing::warn!(
                        causes = blockers.join("; "),
                        "cannot erase all deleted data yet; will retry"
                    );
                    erasures.update(|it| (it.step, it.blockers) = (PurgeStep::Blocked, blockers));
                }
            }

            // Requests shorten the rest of the delay, but not this part, in which they see the blockers.
            env.clock.sleep(MIN_RETRY_DELAY).await;
            backoff.next_delay() - MIN_RETRY_DELAY
        } else {
            CHECK_INTERVAL
        };
        env.timeout(delay, erasures.requested.notified()).await;
    }
}
