//! Streams committed bytes from data objects.
//!
//! A long response can outlive the objects that it started with, because compaction replaces them. The rest of
//! the range is then looked up again. If it is still in the same object, the store has lost it.

use super::chain::{self, Piece};
use super::{AttemptError, MAX_RETRIES, retries_exhausted};
use crate::api::{Body, StreamError};
use crate::lifecycle::acquire::store_error;
use crate::losses::Losses;
use crate::{Inner, Log};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_node_env::count;
use headwater_node_metadata::{self as metadata, Position, StreamId};
use headwater_node_store::cache::BlockCache;
use headwater_node_store::object::ReadError;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How long a read waits for memory.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(2);

type Blocks = BoxStream<'static, Result<Bytes, ReadError>>;

struct RangeReader {
    log: Arc<dyn Log>,
    cache: BlockCache,
    losses: Arc<Losses>,
    id: StreamId,
    remaining: Range<Position>,
    /// What `blocks` reads.
    pieces: Vec<Piece>,
    blocks: Blocks,
}

impl RangeReader {
    async fn next(&mut self) -> Result<Option<Bytes>, AttemptError> {
        for _ in 0..=MAX_RETRIES {
            match self.blocks.next().await.transpose() {
                Ok(block) => return Ok(block.inspect(|bytes| self.remaining.start.0 += bytes.len() as u64)),
                Err(error) if error.is_loss() => Box::pin(self.resume()).await?,
                Err(error) => return Err(store_error(error).into()),
            }
        }
        Err(AttemptError::Retry)
    }

    /// Continues after the store reported the next bytes as missing or corrupt, unless they are lost.
    async fn resume(&mut self) -> Result<(), AttemptError> {
        let at = self.remaining.start;
        let failed = self.pieces.iter().find(|piece| piece.to > at).ok_or(AttemptError::Retry)?.run;
        if self.losses.confirm(self.id, metadata::Piece::Run(failed)).await? {
            return Err(StreamError::Damaged { at }.into());
        }
        self.pieces = self.current_pieces().ok_or(AttemptError::Retry)?;
        self.blocks = blocks(&self.cache, &self.pieces);
        Ok(())
    }

    /// Returns `None` if the remaining bytes were trimmed or deleted.
    fn current_pieces(&self) -> Option<Vec<Piece>> {
        let view = self.log.view();
        let Range { start, end } = self.remaining.clone();
        let pieces = chain::pieces(&view, view.stream(self.id)?, start, end, u64::MAX)?;
        (pieces.last()?.to == end).then_some(pieces)
    }
}

fn blocks(cache: &BlockCache, pieces: &[Piece]) -> Blocks {
    cache.read_runs(pieces.iter().map(|piece| (piece.run, piece.from..piece.to)))
}

impl Inner {
    /// Streams `pieces` of a stream, which must not be empty. The caller accounts for the memory of the result.
    pub(crate) async fn bytes_in(&self, id: StreamId, pieces: Vec<Piece>) -> Result<Body, AttemptError> {
        let len = pieces.iter().map(|piece| piece.to.0 - piece.from.0).sum();
        let admission = self.env.timeout(ADMISSION_TIMEOUT, self.cache.memory().admit(len)).await;
        // Held only until the first block is here, so that no client can keep it.
        let _admission =
            admission.ok_or(StreamError::unavailable("read memory limit reached; retry later"))?;
        self.resume_bytes_in(id, pieces).await
    }

    /// Like [`Inner::bytes_in`], for a response that has started and so can no longer be rejected.
    pub(super) async fn resume_bytes_in(
        &self,
        id: StreamId,
        pieces: Vec<Piece>,
    ) -> Result<Body, AttemptError> {
        count(&self.counters.object_reads);
        let empty = || StreamError::Store("unexpected empty run".into());
        let from = pieces.first().ok_or_else(empty)?.from;
        let to = pieces.last().ok_or_else(empty)?.to;

        let mut reader = RangeReader {
            log: self.log.clone(),
            cache: self.cache.clone(),
            losses: self.losses.clone(),
            id,
            remaining: from..to,
            blocks: blocks(&self.cache, &pieces),
            pieces,
        };
        let first = reader.next().await?.ok_or_else(empty)?;

        // The response has started. If the store hangs, abort it rather than stall the client.
        let wait = self.settings.wait;
        let rest = stream::unfold((reader, self.env.clone()), move |(mut reader, env)| async move {
            let block = match env.timeout(wait, reader.next()).await {
                Some(Ok(block)) => Ok(block?),
                Some(Err(AttemptError::Failed(error))) => Err(error),
                Some(Err(AttemptError::Retry)) => Err(retries_exhausted()),
                None => Err(StreamError::unavailable("store request timed out")),
            };
            Some((block, (reader, env)))
        });
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }
}
