//! Drops what streams have beyond the limits that were set for them, a part at a time.
//!
//! What goes is decided from the view alone (`retention.rs` of the metadata), whoever has the stream open:
//! a position that is committed never changes, and a trim that comes late repeats what was decided. Owners
//! and readers see the new beginning in their own views. `control/upkeep.rs` says when.

use super::Inner;
use super::api::StreamError;
use headwater_env::count;
use headwater_metadata::{Command, Outcome, Position, Rejection, StreamId};
use std::sync::Arc;
use tokio::task::JoinSet;

/// So many trims are proposed at a time: half of an entry of the log.
const PART: usize = 128;

impl Inner {
    /// How many streams it judged: 0 when a round is over. Each part of it goes on behind the one before: to look
    /// through the streams that have nothing to go takes time, too.
    pub(super) async fn trim_overdue(self: &Arc<Self>) -> Result<usize, StreamError> {
        self.check()?;
        let Some(now) = self.earliest_ms() else { return Ok(0) };
        let view = self.log.view();
        let after = *self.trimmed.lock();
        let overdue: Vec<(StreamId, Position)> = view.overdue(now, after).take(PART).collect();
        *self.trimmed.lock() = overdue.last().map(|(stream, _)| *stream).unwrap_or_default();
        let mut trims = JoinSet::new();
        for (stream, start) in overdue {
            let inner = self.clone();
            trims.spawn(async move { inner.propose(Command::Trim { stream, start }).await });
        }
        let (judged, mut failed) = (trims.len(), None);
        while let Some(done) = trims.join_next().await {
            match done {
                Ok(Ok(Outcome::Applied(_))) => count(&self.counters.trims),
                // Deleted, or trimmed by somebody else meanwhile.
                Ok(Ok(Outcome::Redundant(_) | Outcome::Rejected(Rejection::NoStream(_)))) => {}
                Ok(Ok(Outcome::Rejected(why))) => tracing::warn!(%why, "a stream was not trimmed"),
                Ok(Err(error)) => failed = Some(error),
                Err(_) => failed = Some(StreamError::unavailable("a trim failed")),
            }
        }
        failed.map_or(Ok(judged), Err)
    }
}
