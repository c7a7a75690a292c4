//! Streams large in-memory reads chunk by chunk, so that a slow or stalled client pins only one chunk.
//!
//! Only committed bytes are evicted, so anything that leaves memory during the read is available from data
//! objects.

use crate::Inner;
use crate::api::{Body, StreamError};
use crate::open::OpenStream;
use crate::read::AttemptError;
use crate::read::chain;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_node_env::count;
use headwater_node_metadata::{Position, StreamId};
use std::sync::Arc;

/// Reads longer than this are streamed in chunks of this size.
pub(crate) const CHUNK_SIZE: u64 = 64 << 10;
/// The chunk size while the node has spare read memory.
const LARGE_CHUNK_SIZE: u64 = 256 << 10;

impl Inner {
    /// The bytes from `from` to `to`, which are durable and were in memory.
    pub(crate) fn read_lazily(
        self: &Arc<Self>,
        stream: &Arc<OpenStream>,
        from: Position,
        to: Position,
    ) -> Body {
        let begin = Some((self.clone(), stream.clone(), from));
        let pieces = stream::unfold(begin, move |state| async move {
            let (inner, stream, at) = state.filter(|(.., at)| *at < to)?;
            match inner.next_chunk(&stream, at, to) {
                Some(chunk) => {
                    let end = Position(at.0 + chunk.len() as u64);
                    Some((Ok(stream::iter([Ok(chunk)]).boxed()), Some((inner, stream, end))))
                }
                None => match inner.read_evicted(stream.id, at, to).await {
                    Ok((end, pieces)) => Some((Ok(pieces), Some((inner, stream, end)))),
                    Err(error) => Some((Err(error), None)),
                },
            }
        });
        pieces.try_flatten().boxed()
    }

    /// Returns `None` if `at` was evicted.
    fn next_chunk(&self, stream: &OpenStream, at: Position, to: Position) -> Option<Bytes> {
        let memory = self.cache.memory();
        let len = LARGE_CHUNK_SIZE.min(to.0 - at.0);
        let (record, offset) = stream.bytes.record_at(at)?;
        // A slice pins its whole record.
        if record.len() as u64 >= CHUNK_SIZE
            && let Some(reservation) = memory.try_reserve(record.len() as u64, 0)
        {
            return Some(reservation.attach(record.slice(offset..record.len().min(offset + len as usize))));
        }
        match memory.try_reserve(len, 0) {
            Some(reservation) => Some(reservation.attach(stream.bytes.copy(at, Position(at.0 + len))?)),
            None => stream.bytes.copy(at, Position(at.0 + len.min(CHUNK_SIZE))),
        }
    }

    /// Reads evicted bytes from data objects and returns them with their end position.
    async fn read_evicted(
        &self,
        id: StreamId,
        at: Position,
        to: Position,
    ) -> Result<(Position, Body), StreamError> {
        count(&self.counters.reads_overtaken);
        let broken = || StreamError::unavailable("the stream changed during the read");
        let view = self.log.view();
        let stream = view.stream(id).ok_or_else(broken)?;
        let pieces = chain::pieces(&view, stream, at, to, u64::MAX).ok_or_else(broken)?;
        drop(view);
        let end = pieces.last().map_or(at, |piece| piece.to);
        match self.env.timeout(self.settings.wait, self.resume_bytes_in(id, pieces)).await {
            Some(Ok(body)) => Ok((end, body)),
            Some(Err(AttemptError::Failed(error))) => Err(error),
            Some(Err(AttemptError::Retry)) => Err(broken()),
            None => Err(StreamError::unavailable("store request timed out")),
        }
    }
}
