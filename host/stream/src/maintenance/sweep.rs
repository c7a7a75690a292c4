//! Deletes expired streams in batches. The control loop schedules it; accessed streams expire immediately
//! instead.
//!
//! Only streams that are not open are swept, because the metadata has their last touch. The delete carries
//! the epoch, so it misses a stream opened in the meantime. Batches are bounded to leave space for other
//! proposals in every log entry.

use super::Maintenance;
use crate::api::StreamError;
use crate::lifecycle::expiry::expire_released_command;
use headwater_node_env::{add, count};
use headwater_node_metadata::{Command, Outcome, Rejection, View};
use std::sync::Arc;
use tokio::task::JoinSet;

/// Deletes per batch: half a metadata log entry.
const BATCH_SIZE: usize = 128;
/// Grace period after expiry, because even synchronized clocks differ slightly.
const GRACE_MS: u64 = 5_000;

impl Maintenance {
    /// Returns the batch size, or 0 if there is nothing to do.
    pub(crate) async fn sweep(self: &Arc<Self>) -> Result<usize, StreamError> {
        self.inner.check_session()?;
        let Some(now) = self.inner.earliest_ms().map(|now| now.saturating_sub(GRACE_MS)) else {
            return Ok(0);
        };

        let view = self.inner.log.view();
        if view.expired(now, None).next().is_none() {
            *self.expired.lock() = Default::default();
            return Ok(0);
        }

        let maintenance = self.clone();
        let mut deletes = JoinSet::new();
        for command in self.inner.env.blocking(move || maintenance.next_expiries(&view, now)).await {
            let inner = self.inner.clone();
            deletes.spawn(async move { inner.propose(command).await });
        }

        let proposed = deletes.len();
        let mut deleted = 0;
        let mut failed = None;
        while let Some(done) = deletes.join_next().await {
            match done {
                Ok(Ok(Outcome::Applied(_) | Outcome::Redundant(_))) => deleted += 1,
                Ok(Ok(Outcome::Rejected(Rejection::NotRegistered { .. }))) => {
                    failed = Some(StreamError::Fenced);
                }
                Ok(Ok(Outcome::Rejected(why))) => {
                    tracing::debug!(%why, "deletion of an expired stream was rejected");
                    count(&self.inner.counters.sweeps_refused);
                }
                Ok(Err(error)) => failed = Some(error),
                Err(_) => failed = Some(StreamError::unavailable("delete task failed")),
            }
        }

        add(&self.inner.counters.swept, deleted);
        add(&self.inner.counters.deletes, deleted);
        failed.map_or(Ok(proposed), Err)
    }

    fn next_expiries(&self, view: &View, now_ms: u64) -> Vec<Command> {
        let batch = self.expired.lock().next_batch(view, BATCH_SIZE, |after| view.expired(now_ms, after));
        let streams = batch.into_iter().filter_map(|id| view.peek_stream(id));
        streams.map(|stream| expire_released_command(view, &stream)).collect()
    }

    /// Drops some of the runs that large trims and deletions have left. Returns false if there are none.
    pub(crate) async fn drop_runs(&self) -> Result<bool, StreamError> {
        let Some(stream) = self.inner.log.view().with_runs_to_drop().next() else { return Ok(false) };
        match self.inner.propose(Command::DropRuns { stream }).await? {
            Outcome::Rejected(_) => Err(StreamError::Fenced),
            Outcome::Applied(_) | Outcome::Redundant(_) => Ok(true),
        }
    }
}
