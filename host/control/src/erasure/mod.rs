//! Decides when this node erases deleted data: on request, and on a schedule while it is the leader. See
//! `docs/design/erasure.md`.
//!
//! Nothing is replicated. An attempt depends only on the metadata and the store, so any node can repeat it.

mod attempt;

use crate::Controller;
use headwater_metadata::version::V17;
use headwater_node_api::purge::{Purge, PurgeStep};
use headwater_node_stream::Streams;
use headwater_node_stream::erase::ObjectSizes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Half the deadline. The rest is for the work and for failures.
const INTERVAL: Duration = Duration::from_secs(12 * 3600);
/// A new process does not know when the last erasure was.
const FIRST_DELAY: Duration = Duration::from_secs(600);
/// How often a node whose erasure is due checks whether it has become the leader.
const LEADER_CHECK: Duration = Duration::from_secs(60);
const MIN_RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);

/// The erasures of one process.
#[derive(Default)]
pub(crate) struct Erasures {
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
    /// The monotonic time of the next scheduled erasure.
    due: Option<Duration>,
}

impl Controller {
    /// Makes sure that this node erases what was deleted up to a log index, and returns the progress. The local
    /// view must have reached the index.
    pub fn purge(&self, index: u64) -> Purge {
        let erasures = &self.movement.erasures;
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
    fn update(&self, change: impl FnOnce(&mut Purge)) {
        change(&mut self.state.lock().current);
    }

    fn is_requested(&self) -> bool {
        let state = self.state.lock();
        state.wanted > state.done.index
    }

    fn finish(&self, index: u64, next: Duration) {
        let state = &mut *self.state.lock();
        state.done = std::mem::take(&mut state.current);
        (state.done.index, state.done.step, state.due) = (index, PurgeStep::Done, Some(next));
        let Purge { rewritten_objects, copied_bytes, .. } = state.done;
        tracing::info!(index, rewritten_objects, copied_bytes, "erased deleted data");
    }
}

/// Runs until cancelled.
pub async fn run(controller: Arc<Controller>, streams: Streams) {
    let (Controller { env, metadata, .. }, erasures) = (&*controller, &controller.movement.erasures);
    let (mut sizes, mut retry_delay) = (ObjectSizes::default(), MIN_RETRY_DELAY);
    loop {
        let now = env.clock.monotonic();
        let due = *erasures.state.lock().due.get_or_insert(now + FIRST_DELAY);
        let is_due = now >= due && metadata.status().is_leader && metadata.view().version() >= V17;
        let delay = if is_due || erasures.is_requested() {
            match attempt::run(&controller, &streams, &mut sizes).await {
                Ok(index) => {
                    erasures.finish(index, now + INTERVAL);
                    retry_delay = MIN_RETRY_DELAY;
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
            let rest = retry_delay - MIN_RETRY_DELAY;
            retry_delay = (2 * retry_delay).min(MAX_RETRY_DELAY);
            rest
        } else {
            due.saturating_sub(now).max(LEADER_CHECK)
        };
        env.timeout(delay, erasures.requested.notified()).await;
    }
}
