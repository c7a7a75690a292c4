//! Live reads: waits until there is something past a position, or the stream has ended there.
//!
//! Live reading opens a stream, and keeps it open. What wakes a reader is the stream's own state here,
//! never the metadata's, so nobody hears of a closing before its last bytes.

use super::Inner;
use super::api::{Read, ReadFrom, StreamError};
use super::open::{Ended, Phase};
use super::read::{Missed, TRIES, vanished};
use super::uses::Live;
use headwater_env::count;
use headwater_metadata::{Position, StreamId};
use std::sync::Arc;
use std::time::Duration;

impl Inner {
    pub(super) async fn follow(
        self: &Arc<Self>,
        id: StreamId,
        from: Position,
        limit: u64,
        wait: Duration,
    ) -> Result<Read, StreamError> {
        count(&self.counters.follows);
        let end = self.env.clock.monotonic() + wait;
        let mut tries = 0;
        loop {
            // What is not the waiting itself is boxed: thousands wait here.
            let in_use = match Box::pin(self.open(id)).await {
                Err(StreamError::Damaged { .. }) => {
                    match Box::pin(self.follow_damaged(id, from, limit, end)).await? {
                        Some(read) => return Ok(read),
                        None => continue,
                    }
                }
                opened => opened?,
            };
            let stream = in_use.stream().clone();
            stream.uses.touch(self.latest_ms());
            let live = Live::new(stream.clone());
            let mut watch = stream.watch();
            let ready = watch.wait_for(|p| {
                p.durable != from || p.eof || !matches!(p.phase, Phase::Serving | Phase::Flushing)
            });
            drop(self.env.timeout(self.left(end), ready).await);
            stream.uses.touch(self.latest_ms());
            drop(live);
            // The waiting is the reader's own; what is left to do has the time that every request has.
            let until = self.deadline();
            let phase = stream.published().phase;
            match phase {
                Phase::Ended(Ended::Fenced) => return Err(StreamError::Fenced),
                Phase::Ended(Ended::Deleted) => return Err(self.deleted(id)),
                Phase::Ended(Ended::Closed) | Phase::Handed => {
                    drop(in_use);
                    if phase == Phase::Handed {
                        self.wait_phase(&stream, until).await?;
                    }
                    continue;
                }
                Phase::Serving | Phase::Flushing => {}
            }
            let (left, at) = (self.left(until), ReadFrom::At(from));
            match Box::pin(self.env.timeout(left, self.read_open(in_use, at, limit, until))).await {
                Some(Ok(read)) => return Ok(read),
                Some(Err(Missed::Failed(error))) => return Err(error),
                Some(Err(Missed::Look)) if tries < TRIES => tries += 1,
                Some(Err(Missed::Look)) => return Err(vanished()),
                None => return Err(StreamError::unavailable("the store does not answer")),
            }
        }
    }

    /// What is before the gap can be read; behind it nothing comes until a person decides. `None` when that may
    /// have happened, or the time is over: then everything is looked at again.
    async fn follow_damaged(
        self: &Arc<Self>,
        id: StreamId,
        from: Position,
        limit: u64,
        end: Duration,
    ) -> Result<Option<Read>, StreamError> {
        let read = self.read(id, ReadFrom::At(from), limit).await?;
        if !read.is_empty() || read.eof || self.left(end).is_zero() {
            return Ok(Some(read));
        }
        let mut views = self.log.views();
        let damaged = || self.log.view().stream(id).is_some_and(|stream| stream.damaged && !stream.deleted);
        drop(self.env.timeout(self.left(end), views.wait_for(|_| !damaged())).await);
        Ok(None)
    }
}
