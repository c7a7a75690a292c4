//! Streams committed bytes from data objects.
//!
//! A long response can outlive the objects that it started with, because compaction replaces them. The rest of
//! the range is then looked up again.

use super::chain::{self, Piece};
use super::{AttemptError, hold};
use crate::api::{Body, StreamError};
use crate::lifecycle::acquire::store_error;
use crate::{Inner, Log};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_env::count;
use headwater_metadata::{Position, StreamId};
use headwater_store::cache::BlockCache;
use headwater_store::object::ReadError;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How long a read waits for memory.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(2);

type Blocks = BoxStream<'static, Result<Bytes, ReadError>>;

struct RangeReader {
    log: Arc<dyn Log>,
    cache: BlockCache,
    id: StreamId,
    remaining: Range<Position>,
    blocks: Blocks,
}

impl RangeReader {
    async fn next(&mut self) -> Option<Result<Bytes, ReadError>> {
        let mut block = self.blocks.next().await?;
        if matches!(block, Err(ReadError::Gone { .. }))
            && let Some(pieces) = self.current_pieces()
        {
            self.blocks = blocks(&self.cache, pieces);
            block = self.blocks.next().await?;
        }
        Some(block.inspect(|bytes| self.remaining.start.0 += bytes.len() as u64))
    }

    /// Returns `None` if the remaining bytes were trimmed or deleted.
    fn current_pieces(&self) -> Option<Vec<Piece>> {
        let (view, Range { start, end }) = (self.log.view(), self.remaining.clone());
        let pieces = chain::pieces(&view, view.stream(self.id)?, start, end, u64::MAX)?;
        (pieces.last()?.to == end).then_some(pieces)
    }
}

fn blocks(cache: &BlockCache, pieces: Vec<Piece>) -> Blocks {
    cache.read_runs(pieces.into_iter().map(|piece| (piece.run, piece.from..piece.to)))
}

impl Inner {
    /// Streams `pieces` of a stream, which must not be empty.
    pub(crate) async fn bytes_in(&self, id: StreamId, pieces: Vec<Piece>) -> Result<Body, AttemptError> {
        let len = pieces.iter().map(|piece| piece.to.0 - piece.from.0).sum();
        let admission = self.env.timeout(ADMISSION_TIMEOUT, self.cache.memory().admit(len)).await;
        let admission =
            admission.ok_or(StreamError::unavailable("read memory limit reached; retry later"))?;
        Ok(hold(self.resume_bytes_in(id, pieces).await?, admission))
    }

    /// Like [`Inner::bytes_in`], for a response that has started and so can no longer be rejected.
    pub(super) async fn resume_bytes_in(
        &self,
        id: StreamId,
        pieces: Vec<Piece>,
    ) -> Result<Body, AttemptError> {
        count(&self.counters.object_reads);
        let empty = || StreamError::Store("unexpected empty run".into());
        let (from, to) = (pieces.first().ok_or_else(empty)?.from, pieces.last().ok_or_else(empty)?.to);
        let mut blocks = blocks(&self.cache, pieces);
        let first = match blocks.next().await.ok_or_else(empty)? {
            Err(ReadError::Gone { .. }) => return Err(AttemptError::Retry),
            first => first.map_err(store_error)?,
        };
        let remaining = Position(from.0 + first.len() as u64)..to;
        let reader = RangeReader { log: self.log.clone(), cache: self.cache.clone(), id, remaining, blocks };
        // The response has started. If the store hangs, abort it rather than stall the client.
        let wait = self.options.wait;
        let rest = stream::unfold((reader, self.env.clone()), move |(mut reader, env)| async move {
            let block = match env.timeout(wait, reader.next()).await {
                Some(block) => block?.map_err(store_error),
                None => Err(StreamError::unavailable("store request timed out")),
            };
            Some((block, (reader, env)))
        });
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }
}
