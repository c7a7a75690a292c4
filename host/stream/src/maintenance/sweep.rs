//! Deletes expired streams in batches. The control loop schedules it; accessed streams expire immediately
//! instead.
//!
//! Only streams that are not open are swept, because the metadata has their last touch. The delete carries
//! the epoch, so it misses a stream opened in the meantime. Batches are bounded to leave space for other
//! proposals in every log entry.

use super::Maintenance;
use crate::api::StreamError;
use headwater_node_env::{add, count};
use headwater_node_metadata::{Command, Outcome, Rejection};
use tokio::task::JoinSet;

/// Deletes per batch: half a metadata log entry.
const BATCH_SIZE: usize = 128;
/// Grace period after expiry, because even synchronized clocks differ slightly.
const GRACE_MS: u64 = 5_000;

impl Maintenance {
    /// Returns the batch size, or 0 if there is nothing to do.
    pub(crate) async fn sweep(&self) -> Result<usize, StreamError> {
        self.inner.check_session()?;
        let Some(now) = self.inner.earliest_ms().map(|now| now.saturating_sub(GRACE_MS)) else {
            return Ok(0);
        };

        let view = self.inner.log.view();
        let mut deletes = JoinSet::new();
        for stream in view.expired(now).filter(|it| view.waits_for_recovery(it).is_none()).take(BATCH_SIZE) {
            let command = Command::DeleteStream { stream: stream.id, epoch: stream.epoch };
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

    /// Drops some of the runs that large trims and deletions have left. Returns false if there are none.
    pub(crate) async fn drop_runs(&self) -> Result<bool, StreamError> {
        let Some(stream) = self.inner.log.view().with_runs_to_drop().next() else { return Ok(false) };
        match self.inner.propose(Command::DropRuns { stream }).await? {
            Outcome::Rejected(_) => Err(StreamError::Fenced),
            Outcome::Applied(_) | Outcome::Redundant(_) => Ok(true),
        }
    }
}
