//! Trims streams on request, and to their retention limits in batches that the control loop schedules.
//!
//! A batch needs only the metadata view, regardless of ownership: committed positions never change, and
//! a delayed trim is idempotent. Owners and readers see the new start in their own views.

use crate::Inner;
use crate::api::StreamError;
use crate::read::{AttemptError, Location};
use headwater_env::count;
use headwater_metadata::{Command, Outcome, Position, Rejection, StreamId};
use std::sync::Arc;
use tokio::task::JoinSet;

/// Trims per batch: half a metadata log entry.
const BATCH_SIZE: usize = 128;

impl Inner {
    /// Only committed data can be trimmed, so the owner commits up to `start` first.
    pub(crate) async fn trim(
        self: &Arc<Self>,
        id: StreamId,
        lineage: StreamId,
        start: Position,
    ) -> Result<Position, StreamError> {
        let changed = || StreamError::unavailable("the stream changed during the trim");
        let deadline = self.deadline();
        match self.find(id, false, deadline).await? {
            Location::Objects(stream) if start > stream.end => {
                return Err(StreamError::BeyondTail { tail: stream.end });
            }
            Location::Objects(_) => {}
            Location::Here(in_use) => {
                let tail = in_use.stream().published().durable;
                if start > tail {
                    self.confirm_ownership(in_use.stream()).await?;
                    return Err(StreamError::BeyondTail { tail });
                }
                self.wait_committed(in_use.stream(), start, deadline).await.map_err(|error| match error {
                    AttemptError::Retry => changed(),
                    AttemptError::Failed(error) => error,
                })?;
            }
        }
        // After a loss of data, the position may be within another record.
        if self.log.view().stream(id).is_some_and(|stream| stream.offsets != lineage) {
            return Err(changed());
        }
        match self.propose(Command::Trim { stream: id, start }).await? {
            Outcome::Applied(_) | Outcome::Redundant(_) => Ok(self.start_of(id).max(start)),
            Outcome::Rejected(Rejection::NoStream(_)) => Err(self.deleted(id)),
            Outcome::Rejected(Rejection::NotRegistered { .. }) => Err(StreamError::Fenced),
            Outcome::Rejected(_) => Err(changed()),
        }
    }

    /// Returns the batch size, or 0 at the end of a pass. Each batch resumes after the previous one, because
    /// scanning streams within their limits also takes time.
    pub(crate) async fn trim_overdue(self: &Arc<Self>) -> Result<usize, StreamError> {
        self.check_session()?;
        let Some(now) = self.earliest_ms() else { return Ok(0) };
        let view = self.log.view();
        let after = *self.trim_cursor.lock();
        let overdue: Vec<(StreamId, Position)> = view.overdue(now, after).take(BATCH_SIZE).collect();
        *self.trim_cursor.lock() = overdue.last().map(|(stream, _)| *stream).unwrap_or_default();
        let mut trims = JoinSet::new();
        for (stream, start) in overdue {
            let inner = self.clone();
            trims.spawn(async move { inner.propose(Command::Trim { stream, start }).await });
        }
        let (proposed, mut failed) = (trims.len(), None);
        while let Some(done) = trims.join_next().await {
            match done {
                Ok(Ok(Outcome::Applied(_))) => count(&self.counters.trims),
                // Concurrently deleted or trimmed.
                Ok(Ok(Outcome::Redundant(_) | Outcome::Rejected(Rejection::NoStream(_)))) => {}
                Ok(Ok(Outcome::Rejected(why))) => tracing::warn!(%why, "stream trim was rejected"),
                Ok(Err(error)) => failed = Some(error),
                Err(_) => failed = Some(StreamError::unavailable("trim task failed")),
            }
        }
        failed.map_or(Ok(proposed), Err)
    }
}
