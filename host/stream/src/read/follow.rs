//! Live reads: wait for data past a position, or for the stream to close.
//!
//! A live read opens an unfinished stream and keeps it open. Readers are woken by local state rather than metadata, so
//! they never see the closure before the last bytes.

use crate::Inner;
use crate::api::{NOWHERE, Read, ReadFrom, StreamError};
use crate::lifecycle::expiry::is_renewed_by_reads;
use crate::open::{Ended, OpenStream, Phase};
use crate::read::{AttemptError, MAX_RETRIES, retries_exhausted};
use crate::usage::LiveReader;
use headwater_node_env::{boxed, count};
use headwater_node_metadata::{Ownership, Position, StreamId};
use std::sync::Arc;
use std::time::Duration;

/// A live reader's wait. It renews the TTL when it ends, also if the reader cancels it in order to reconnect.
pub(super) struct Waiting<'a> {
    inner: &'a Inner,
    stream: &'a OpenStream,
    _live: LiveReader,
}

impl<'a> Waiting<'a> {
    pub(super) fn new(inner: &'a Inner, stream: &'a Arc<OpenStream>) -> Waiting<'a> {
        inner.renew_ttl(stream);
        Waiting { inner, stream, _live: LiveReader::new(stream.clone()) }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.inner.renew_ttl(self.stream);
    }
}

impl Inner {
    /// Opens an unfinished stream first. The reader needs that anyway, and a read from the view needs a barrier.
    pub(crate) async fn read_live(
        self: &Arc<Self>,
        id: StreamId,
        from: ReadFrom,
        limit: u64,
    ) -> Result<Read, StreamError> {
        let is_unfinished =
            self.log.view().stream(id).is_some_and(|it| !it.eof && !it.damaged && !self.has_expired(it));
        if is_unfinished && !self.registry.contains(id) {
            match self.open_once(id, self.deadline()).await {
                Ok(()) | Err(StreamError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.read(id, from, limit).await
    }

    pub(crate) async fn follow(
        self: &Arc<Self>,
        id: StreamId,
        from: Position,
        limit: u64,
        wait: Duration,
    ) -> Result<Read, StreamError> {
        count(&self.counters.follows);
        let end = self.env.clock.monotonic() + wait;
        let mut retries = 0;
        if self.is_finished_and_released(id) {
            return Box::pin(self.read(id, ReadFrom::At(from), limit)).await;
        }

        loop {
            self.check_session()?;
            // Box everything but the wait to keep this future small. Thousands of readers park here.
            let opened = match self.try_open(id) {
                Some(in_use) => Ok(in_use),
                None => boxed(|| self.open(id)).await,
            };
            let in_use = match opened {
                Err(StreamError::Damaged { .. }) => {
                    match Box::pin(self.follow_damaged(id, from, limit, end)).await? {
                        Some(read) => return Ok(read),
                        None => continue,
                    }
                }
                opened => opened?,
            };

            let stream = in_use.stream().clone();
            let waiting = Waiting::new(self, &stream);
            let mut watch = stream.watch();
            let ready = watch.wait_for(|p| {
                p.durable != from || p.eof || !matches!(p.phase, Phase::Serving | Phase::Flushing)
            });
            drop(self.env.timeout_at(end, ready).await);
            drop(waiting);

            // The long-poll wait does not count against the request deadline.
            let deadline = self.deadline();
            let phase = stream.published().phase;
            match phase {
                Phase::Ended(Ended::Fenced) => return Err(StreamError::Fenced),
                Phase::Ended(Ended::Deleted) => return Err(self.deleted(id)),
                Phase::Ended(Ended::Released) | Phase::Releasing => {
                    drop(in_use);
                    if phase == Phase::Releasing {
                        self.wait_phase(&stream, deadline).await?;
                    }
                    continue;
                }
                Phase::Serving | Phase::Flushing => {}
            }

            let left = self.remaining(deadline);
            let at = ReadFrom::At(from);
            match Box::pin(self.env.timeout(left, self.read_open(in_use, at, NOWHERE, limit, deadline))).await
            {
                Some(Ok(read)) => return Ok(read),
                Some(Err(AttemptError::Failed(error))) => return Err(error),
                Some(Err(AttemptError::Retry)) if retries < MAX_RETRIES => retries += 1,
                Some(Err(AttemptError::Retry)) => return Err(retries_exhausted()),
                None => return Err(StreamError::unavailable("store request timed out")),
            }
        }
    }

    /// Whether the stream is closed and has no owner, so that there is nothing to wait for or to renew.
    pub(crate) fn is_finished_and_released(&self, id: StreamId) -> bool {
        if self.registry.contains(id) {
            return false;
        }
        let view = self.log.view();
        view.stream(id).is_some_and(|stream| stream.eof && !matches!(stream.ownership, Ownership::Opened(_)))
    }

    /// Skips the clock reads, which every reader would make for every append, if there is no TTL.
    fn renew_ttl(&self, stream: &OpenStream) {
        if is_renewed_by_reads(stream.refresh_expiry(&self.log.view())) {
            stream.usage.touch(self.latest_ms());
        }
    }

    /// Follows a damaged stream. The read fails at a gap. Without one, no data arrives until an operator acts.
    /// Returns `None` after that or a timeout, and the caller starts over.
    async fn follow_damaged(
        self: &Arc<Self>,
        id: StreamId,
        from: Position,
        limit: u64,
        end: Duration,
    ) -> Result<Option<Read>, StreamError> {
        let read = self.read(id, ReadFrom::At(from), limit).await?;
        if !read.is_empty() || read.eof || self.remaining(end).is_zero() {
            return Ok(Some(read));
        }
        let mut views = self.log.views();
        let damaged = || self.log.view().stream(id).is_some_and(|stream| stream.damaged && !stream.deleted);
        drop(self.env.timeout_at(end, views.wait_for(|_| !damaged())).await);
        Ok(None)
    }
}
