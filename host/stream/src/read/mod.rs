//! The read path: committed bytes from data objects, then the tail from memory.
//!
//! Bytes are not parsed or copied. A read ends at an append or run boundary, or where its caller asks.
//! Any node serves a stream that is not open from its objects, after a read barrier.

pub(crate) mod attached;
pub(crate) mod chain;
mod follow;
pub(crate) mod freshness;
pub(crate) mod history;
mod lazy;
mod objects;
pub(crate) mod pages;
mod since;

use crate::Inner;
use crate::api::{Body, Info, NOWHERE, Read, ReadFrom, StreamError};
use crate::lifecycle::expiry;
use crate::lifecycle::step::{Step, next};
use crate::open::{Ended, OpenStream, Phase};
use crate::usage::InUse;
use futures_util::stream::{self, StreamExt};
use headwater_node_env::count;
use headwater_node_metadata::{Ownership, Position, Stream, StreamId, View};
use lazy::CHUNK_SIZE;
use std::sync::Arc;
use std::time::Duration;

/// Retries when objects disappear during a read.
pub(crate) const MAX_RETRIES: u32 = 3;

/// Where a stream is read from.
pub(crate) enum Location {
    /// Open here.
    Here(InUse),
    /// Not open on any node, according to a fresh view.
    Objects(Arc<Stream>),
}

impl Inner {
    pub(crate) async fn read(
        self: &Arc<Self>,
        id: StreamId,
        from: ReadFrom,
        limit: u64,
    ) -> Result<Read, StreamError> {
        self.read_before(id, from, NOWHERE, limit).await
    }

    /// Reads as if the tail were at `before`, unless it is earlier. `from` must not be after `before`.
    async fn read_before(
        self: &Arc<Self>,
        id: StreamId,
        from: ReadFrom,
        before: Position,
        limit: u64,
    ) -> Result<Read, StreamError> {
        count(&self.counters.reads);
        let deadline = self.deadline();
        let mut retries = 0;
        loop {
            let result = match self.find(id, true, deadline).await? {
                Location::Here(in_use) => self.read_open(in_use, from, before, limit, deadline).await,
                Location::Objects(stream) => self.read_released(&stream, from, before, limit).await,
            };
            match result {
                Err(AttemptError::Retry) if retries < MAX_RETRIES => retries += 1,
                Err(AttemptError::Retry) => return Err(retries_exhausted()),
                Err(AttemptError::Failed(error)) => return Err(error),
                Ok(read) => return Ok(read),
            }
        }
    }

    pub(crate) async fn info(self: &Arc<Self>, id: StreamId) -> Result<Info, StreamError> {
        let location = self.find(id, false, self.deadline()).await?;
        self.describe(id, location).await
    }

    pub(crate) async fn inspect(self: &Arc<Self>, id: StreamId) -> Result<Info, StreamError> {
        let mut location = self.find(id, false, self.deadline()).await?;
        if let Location::Here(in_use) = &mut location {
            in_use.set_passive();
        }
        self.describe(id, location).await
    }

    async fn describe(self: &Arc<Self>, id: StreamId, location: Location) -> Result<Info, StreamError> {
        match location {
            Location::Here(in_use) => {
                let stream = in_use.stream();
                let info = stream.info(self.start_of(id));
                self.confirm_ownership(stream).await?;
                Ok(info)
            }
            Location::Objects(stream) => Ok(Info {
                id,
                name: stream.name.clone(),
                content_type: stream.content_type.clone(),
                expiry: stream.expiry,
                expires_ms: expiry::released_expires_ms(&stream),
                start: stream.start,
                tail: stream.end,
                eof: stream.eof,
            }),
        }
    }

    /// Locates the stream. If `touches` is set, a stream with a TTL is opened so that the read can renew it.
    pub(crate) async fn find(
        self: &Arc<Self>,
        id: StreamId,
        touches: bool,
        deadline: Duration,
    ) -> Result<Location, StreamError> {
        loop {
            self.check_session()?;
            if let Some(in_use) = self.unexpired(id, deadline).await? {
                return Ok(Location::Here(in_use));
            }

            self.barrier().await?;
            let mut views = self.log.views();
            views.borrow_and_update();
            let view = self.log.view();
            let step = next(&view, id, self.session);
            let Some(stream) = &view.stream(id).cloned() else { return Err(StreamError::NotFound) };
            drop(view);

            let open = matches!(stream.ownership, Ownership::Opened(_));
            match step {
                Step::Absent => return Err(StreamError::NotFound),
                Step::Deleted => return Err(StreamError::Deleted),
                Step::Load(_) => self.open_once(id, deadline).await?,
                Step::Moved(node) if open => return Err(StreamError::Moved(node)),
                Step::WaitForTransfer => {
                    self.next_view(&mut views, deadline, "stream transfer is in progress").await?
                }
                Step::WaitForRecovery(_) => {
                    self.next_view(&mut views, deadline, "the stream's last owner is being recovered")
                        .await?;
                }
                Step::Moved(_) | Step::Open(_) | Step::Place | Step::Damaged(_) => {
                    if self.has_expired(stream) {
                        self.expire_released(stream);
                        return Err(StreamError::NotFound);
                    }
                    if touches && expiry::is_renewed_by_reads(stream.expiry) && !stream.damaged {
                        return Ok(Location::Here(self.open(id).await?));
                    }
                    return Ok(Location::Objects(stream.clone()));
                }
            }
        }
    }

    /// The first retained position in the local view.
    pub(crate) fn start_of(&self, id: StreamId) -> Position {
        self.log.view().stream(id).map_or(Position(0), |stream| stream.start)
    }

    pub(crate) async fn read_open(
        self: &Arc<Self>,
        in_use: InUse,
        from: ReadFrom,
        before: Position,
        limit: u64,
        deadline: Duration,
    ) -> Result<Read, AttemptError> {
        let stream = in_use.stream().clone();
        if self.is_expired(&stream) {
            return Err(AttemptError::Retry);
        }
        stream.usage.touch(self.latest_ms());

        let seen = stream.published();
        match seen.phase {
            Phase::Serving | Phase::Flushing => {}
            Phase::Releasing => {
                self.wait_phase(&stream, deadline).await?;
                return Err(AttemptError::Retry);
            }
            Phase::Ended(Ended::Fenced) => return Err(StreamError::Fenced.into()),
            Phase::Ended(_) => return Err(AttemptError::Retry),
        }

        let start = self.start_of(stream.id);
        let position = match from {
            ReadFrom::Start => start,
            ReadFrom::Now => seen.durable,
            ReadFrom::At(position) => position,
        };
        let tail = seen.durable;
        if position < start || position > tail {
            self.confirm_ownership(&stream).await?;
            let gone = position < start;
            return Err(
                if gone { StreamError::Gone { start } } else { StreamError::BeyondTail { tail } }.into()
            );
        }

        let end = tail.min(before);
        let (next, body) = self.bytes_of(&stream, position, end, limit).await?;
        let mut read = Read {
            content_type: stream.content_type.clone(),
            start: position,
            next,
            up_to_date: next == end,
            eof: next == seen.durable && seen.eof,
            expires_ms: stream.expires_ms(),
            body: hold(body, in_use),
        };

        if read.up_to_date
            && let Err(error) = self.confirm_ownership(&stream).await
        {
            if read.is_empty() {
                return Err(error.into());
            }
            // Serve the durable bytes, but make no claim about the tail.
            read.up_to_date = false;
            read.eof = false;
        }
        Ok(read)
    }

    /// Bytes of an open stream from `position` towards `end`, which is durable, and where they stop.
    async fn bytes_of(
        self: &Arc<Self>,
        stream: &Arc<OpenStream>,
        position: Position,
        end: Position,
        limit: u64,
    ) -> Result<(Position, Body), AttemptError> {
        if position == end {
            return Ok((position, stream::empty().boxed()));
        }
        if let Some(read) = self.in_memory(stream, position, end, limit) {
            return Ok(read);
        }

        let view = self.log.view();
        let committed =
            view.stream(stream.id).filter(|s| s.epoch == stream.epoch).ok_or(AttemptError::Retry)?.clone();
        let (next, body) = Box::pin(self.object_bytes(view, &committed, position, end, limit)).await?;
        let left = limit.saturating_sub(next.0 - position.0);
        if next != committed.end || next >= end || left == 0 {
            return Ok((next, body));
        }

        match self.in_memory(stream, next, end, left) {
            Some((next, rest)) => Ok((next, body.chain(rest).boxed())),
            // Evicted since the view was taken. Some clients read only one response, so include it if it fits.
            None if end.0 - next.0 <= left => {
                Ok((end, body.chain(self.read_lazily(stream, next, end)).boxed()))
            }
            None => Ok((next, body)),
        }
    }

    /// Reads from memory, ending at an append boundary near `limit`.
    fn in_memory(
        self: &Arc<Self>,
        stream: &Arc<OpenStream>,
        position: Position,
        durable: Position,
        limit: u64,
    ) -> Option<(Position, Body)> {
        let next = stream.bytes.cut(position, durable, limit)?;
        if next.0 - position.0 > CHUNK_SIZE {
            return Some((next, self.read_lazily(stream, position, next)));
        }
        let pieces = stream.bytes.read(position, next)?;
        Some((next, stream::iter(pieces.into_iter().map(Ok)).boxed()))
    }

    async fn read_released(
        &self,
        stream: &Stream,
        from: ReadFrom,
        before: Position,
        limit: u64,
    ) -> Result<Read, AttemptError> {
        let position = match from {
            ReadFrom::Start => stream.start,
            ReadFrom::Now => stream.end,
            ReadFrom::At(position) => position,
        };
        if position < stream.start {
            return Err(StreamError::Gone { start: stream.start }.into());
        }
        if position > stream.end {
            return Err(StreamError::BeyondTail { tail: stream.end }.into());
        }
        let has_gap = ends_at_gap(stream);
        if has_gap && position == stream.end {
            return Err(StreamError::Damaged { at: position }.into());
        }

        let end = stream.end.min(before);
        let (next, body) = self.object_bytes(self.log.view(), stream, position, end, limit).await?;
        Ok(Read {
            content_type: stream.content_type.clone(),
            start: position,
            next,
            up_to_date: next == end && !(has_gap && next == stream.end),
            eof: next == stream.end && stream.eof,
            expires_ms: expiry::released_expires_ms(stream),
            body,
        })
    }

    /// Reads committed bytes, ending at a run boundary near `limit`. Fetches the first piece eagerly, so that
    /// its failure is not an aborted response.
    async fn object_bytes(
        &self,
        view: Arc<View>,
        stream: &Stream,
        position: Position,
        end: Position,
        limit: u64,
    ) -> Result<(Position, Body), AttemptError> {
        let mut pieces = chain::pieces(&view, stream, position, end, limit).ok_or(AttemptError::Retry)?;
        drop(view);
        self.losses.stop_before(stream.id, &mut pieces).await?;
        let Some(next) = pieces.last().map(|piece| piece.to) else {
            return Ok((position, stream::empty().boxed()));
        };
        Ok((next, self.page_in(stream.id, pieces, end.min(stream.end)).await?))
    }
}

/// Whether records after the committed end may be lost, and no operator has accepted that. A stream that has
/// lost only its checkpoint is damaged too, but its data is complete.
pub(crate) fn ends_at_gap(stream: &Stream) -> bool {
    stream.damaged && !stream.eof && stream.losses.last().is_some_and(|(at, _)| *at == stream.end)
}

/// The error returned after [`MAX_RETRIES`].
pub(crate) fn retries_exhausted() -> StreamError {
    StreamError::unavailable("the stream changed during the read")
}

/// Why one attempt failed.
pub(crate) enum AttemptError {
    /// The stream has changed. Retry with a new view.
    Retry,
    /// Return this error to the caller.
    Failed(StreamError),
}

impl From<StreamError> for AttemptError {
    fn from(error: StreamError) -> AttemptError {
        AttemptError::Failed(error)
    }
}

/// Keeps `guard` until the body is dropped.
fn hold(body: Body, guard: impl Send + 'static) -> Body {
    body.map(move |piece| {
        let _ = &guard;
        piece
    })
    .boxed()
}
