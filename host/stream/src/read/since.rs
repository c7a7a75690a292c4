//! Finds the position from which a stream's records were accepted at or after a given time.

use super::chain::{self, Piece};
use super::{AttemptError, Location, MAX_RETRIES, retries_exhausted};
use crate::api::StreamError;
use crate::lifecycle::acquire::store_error;
use crate::{Inner, Streams, seconds};
use futures_util::stream::{self, StreamExt};
use headwater_node_env::BoxFuture;
use headwater_node_metadata::{Position, Run, Stream, StreamId, View};
use headwater_node_store::object::Times;
use std::sync::Arc;

/// Objects whose indexes are read at once. The result is nearly always in the first two.
const CONCURRENCY: usize = 4;
/// The data whose runs are searched together.
const PAGE_BYTES: u64 = 16 << 20;

impl Streams {
    /// Returns a position before which every record was accepted before `since_ms`, in Unix milliseconds. It
    /// is at most a second early if the times are stored, and the tail if no record is that new.
    pub(crate) fn position_since(
        &self,
        stream: StreamId,
        since_ms: u64,
    ) -> BoxFuture<'_, Result<Position, StreamError>> {
        let inner = &self.inner;
        Box::pin(async move {
            let deadline = inner.deadline();
            for _ in 0..=MAX_RETRIES {
                let location = inner.find(stream, false, deadline).await?;
                match inner.position_since(&location, since_ms).await {
                    Ok(position) => return Ok(position),
                    Err(AttemptError::Failed(error)) => return Err(error),
                    Err(AttemptError::Retry) => {}
                }
            }
            Err(retries_exhausted())
        })
    }
}

impl Inner {
    async fn position_since(&self, location: &Location, since_ms: u64) -> Result<Position, AttemptError> {
        // Memory comes first, so that a record that is committed meanwhile is in the view.
        let (id, uncommitted) = match location {
            Location::Here(in_use) => {
                let stream = in_use.stream();
                (stream.id, stream.uncommitted_since(since_ms).ok_or(AttemptError::Retry)?)
            }
            Location::Objects(stream) => (stream.id, stream.end),
        };
        let view = self.log.view();
        let stream = view.stream(id).filter(|it| !it.deleted).ok_or(AttemptError::Retry)?;
        let committed = self.committed_since(&view, stream, seconds(since_ms)).await?;
        Ok(committed.unwrap_or(uncommitted).min(uncommitted).max(stream.start))
    }

    async fn committed_since(
        &self,
        view: &Arc<View>,
        stream: &Arc<Stream>,
        second: u32,
    ) -> Result<Option<Position>, AttemptError> {
        let mut at = stream.start;
        loop {
            let scanned_view = view.clone();
            let scanned = stream.clone();
            let scan = move || chain::first_written_since(&scanned_view, &scanned, at, second);
            let first = self.env.blocking(scan).await.ok_or(AttemptError::Retry)?;
            let mut pieces =
                chain::pieces(view, stream, first, stream.end, PAGE_BYTES).ok_or(AttemptError::Retry)?;
            let Some(last) = pieces.last() else { return Ok(None) };
            at = last.to;
            // Timestamps of runs are not sorted, because owners have different clocks.
            pieces.retain(|piece| piece.run.written >= second);
            let objects = pieces.chunk_by(|a, b| a.run.object == b.run.object);
            let searches: Vec<_> = objects.map(|pieces| self.search(stream.id, pieces, second)).collect();
            let mut searches = stream::iter(searches).buffered(CONCURRENCY);
            while let Some(found) = searches.next().await {
                if let Some(position) = found? {
                    return Ok(Some(position));
                }
            }
        }
    }

    /// Searches pieces of one object.
    fn search<'a>(
        &'a self,
        id: StreamId,
        pieces: &'a [Piece],
        second: u32,
    ) -> BoxFuture<'a, Result<Option<Position>, AttemptError>> {
        Box::pin(async move {
            let runs: Vec<Run> = pieces.iter().map(|piece| piece.run).collect();
            let times = match self.cache.times(&runs).await {
                Ok(times) => times,
                Err(error) if error.is_loss() => {
                    self.barrier().await?;
                    if !self.log.view().refers_to(runs[0].object) {
                        return Err(AttemptError::Retry);
                    }
                    // The read that follows reports whether the records are lost too.
                    tracing::debug!(stream = %id, %error, "cannot read the times of a run");
                    runs.iter().map(Times::coarse).collect()
                }
                Err(error) => return Err(store_error(error).into()),
            };
            Ok(pieces.iter().zip(times).find_map(|(piece, times)| {
                times.first_from(second).filter(|at| *at < piece.to).map(|at| at.max(piece.from))
            }))
        })
    }
}
