//! Streams committed bytes from data objects.
//!
//! A long response can outlive the objects that it started with, because compaction replaces them. The rest of
//! the range is then looked up again. If it is still in the same object, the store has lost it.

use super::chain::{self, Piece};
use super::pages::Bookmarks;
use super::{AttemptError, MAX_RETRIES, retries_exhausted};
use crate::api::{Body, StreamError};
use crate::lifecycle::acquire::store_error;
use crate::losses::Losses;
use crate::{Inner, Log};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_node_env::count;
use headwater_node_metadata::{self as metadata, Position, StreamId};
use headwater_node_store::Kind;
use headwater_node_store::cache::{BlockCache, Reservation};
use headwater_node_store::object::ReadError;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How long a read waits for memory.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(2);
/// How much a reader of pages plans at once. Its window limits what it fetches of that.
const PLANNED_BYTES: u64 = 1 << 30;
const PLANNED_PIECES: usize = 1024;

type Blocks = BoxStream<'static, Result<Bytes, ReadError>>;

pub(super) struct RangeReader {
    log: Arc<dyn Log>,
    cache: BlockCache,
    losses: Arc<Losses>,
    id: StreamId,
    remaining: Range<Position>,
    /// What `blocks` reads.
    pieces: Vec<Piece>,
    blocks: Blocks,
    /// The memory of `pieces`, if they extend beyond the response.
    plan: Option<Reservation>,
}

/// The part of a reader's range that one response takes.
struct Page {
    /// `None` after the last block.
    reader: Option<Box<RangeReader>>,
    end: Position,
    /// Set if another page may follow.
    bookmarks: Option<Arc<Bookmarks>>,
}

impl Page {
    async fn next(&mut self) -> Result<Option<Bytes>, AttemptError> {
        let Some(reader) = &mut self.reader else { return Ok(None) };
        let left = self.end.0 - reader.remaining.start.0;
        let Some(mut block) = reader.next(self.end).await? else { return Ok(None) };

        // Now, because a caller that knows the length does not ask again.
        if let Some(reader) = self.reader.take_if(|reader| reader.remaining.start >= self.end) {
            // If the runs were compacted after they were planned, a block can extend beyond the page.
            block.truncate(left as usize);
            if let Some(bookmarks) = &self.bookmarks {
                let id = reader.id;
                let continues = reader.remaining.start == self.end && !reader.remaining.is_empty();
                bookmarks.leave(id, self.end, continues.then_some(reader));
            }
        }
        Ok(Some(block))
    }
}

impl RangeReader {
    /// The next block of a response that ends at `end`.
    async fn next(&mut self, end: Position) -> Result<Option<Bytes>, AttemptError> {
        for _ in 0..=MAX_RETRIES {
            match self.blocks.next().await.transpose() {
                Ok(block) => return Ok(block.inspect(|bytes| self.remaining.start.0 += bytes.len() as u64)),
                Err(error) if error.is_loss() => Box::pin(self.resume(end)).await?,
                Err(error) => return Err(store_error(error).into()),
            }
        }
        Err(AttemptError::Retry)
    }

    /// Continues after the store reported the next bytes as missing or corrupt, unless they are lost.
    /// It plans only up to `end`, so that later bytes cannot fail the response.
    async fn resume(&mut self, end: Position) -> Result<(), AttemptError> {
        self.remaining.end = end;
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

fn range_of(pieces: &[Piece]) -> Result<Range<Position>, StreamError> {
    Ok(pieces.first().ok_or_else(empty_run)?.from..pieces.last().ok_or_else(empty_run)?.to)
}

fn empty_run() -> StreamError {
    StreamError::Store("unexpected empty run".into())
}

impl Inner {
    /// Streams `pieces` of a stream, which must not be empty. The caller accounts for the memory of the result.
    pub(crate) async fn bytes_in(&self, id: StreamId, pieces: Vec<Piece>) -> Result<Body, AttemptError> {
        let _admission = self.admit(&pieces).await?;
        self.resume_bytes_in(id, pieces).await
    }

    /// Like [`Inner::bytes_in`], for a client that may go on to read up to `end`.
    pub(super) async fn page_in(
        &self,
        id: StreamId,
        pieces: Vec<Piece>,
        end: Position,
    ) -> Result<Body, AttemptError> {
        // The kernel reads files ahead.
        if self.stores.main.kind() == Kind::File {
            return self.bytes_in(id, pieces).await;
        }

        let _admission = self.admit(&pieces).await?;
        let range = range_of(&pieces)?;
        let continued = self.bookmarks.take(id, range.start).and_then(|bookmark| {
            let reader = bookmark.reader.filter(|reader| reader.remaining.end >= range.end);
            reader.or_else(|| self.plan_ahead(id, &range, end))
        });
        let reader = continued.map_or_else(|| self.range_reader(id, pieces), Ok)?;
        let bookmarks = (range.end < end).then(|| self.bookmarks.clone());
        self.stream_page(Page { reader: Some(reader), end: range.end, bookmarks }).await
    }

    /// Like [`Inner::bytes_in`], for a response that has started and so can no longer be rejected.
    pub(super) async fn resume_bytes_in(
        &self,
        id: StreamId,
        pieces: Vec<Piece>,
    ) -> Result<Body, AttemptError> {
        let reader = self.range_reader(id, pieces)?;
        self.stream_page(Page { end: reader.remaining.end, reader: Some(reader), bookmarks: None }).await
    }

    /// The result is held only until the first block is here, so that no client can keep it.
    async fn admit(&self, pieces: &[Piece]) -> Result<Reservation, StreamError> {
        let len = pieces.iter().map(|piece| piece.to.0 - piece.from.0).sum();
        let admission = self.env.timeout(ADMISSION_TIMEOUT, self.cache.memory().admit(len)).await;
        admission.ok_or(StreamError::unavailable("read memory limit reached; retry later"))
    }

    /// A reader of `page` and of what follows it, up to `end`. `None` if there is no memory for that.
    fn plan_ahead(&self, id: StreamId, page: &Range<Position>, end: Position) -> Option<Box<RangeReader>> {
        let view = self.log.view();
        let mut pieces = chain::pieces(&view, view.stream(id)?, page.start, end, PLANNED_BYTES)?;
        pieces.truncate(PLANNED_PIECES);
        pieces.shrink_to_fit();

        // The cache keeps a similar list.
        let plan = self.cache.memory().try_reserve(2 * size_of_val(&pieces[..]) as u64, 0)?;
        let mut reader = self.range_reader(id, pieces).ok().filter(|it| it.remaining.end >= page.end)?;
        reader.plan = Some(plan);
        Some(reader)
    }

    fn range_reader(&self, id: StreamId, pieces: Vec<Piece>) -> Result<Box<RangeReader>, StreamError> {
        Ok(Box::new(RangeReader {
            log: self.log.clone(),
            cache: self.cache.clone(),
            losses: self.losses.clone(),
            id,
            remaining: range_of(&pieces)?,
            blocks: blocks(&self.cache, &pieces),
            pieces,
            plan: None,
        }))
    }

    async fn stream_page(&self, mut page: Page) -> Result<Body, AttemptError> {
        count(&self.counters.object_reads);
        let first = page.next().await?.ok_or_else(empty_run)?;

        // The response has started. If the store hangs, abort it rather than stall the client.
        let wait = self.settings.wait;
        let rest = stream::unfold((page, self.env.clone()), move |(mut page, env)| async move {
            let block = match env.timeout(wait, page.next()).await {
                Some(Ok(block)) => Ok(block?),
                Some(Err(AttemptError::Failed(error))) => Err(error),
                Some(Err(AttemptError::Retry)) => Err(retries_exhausted()),
                None => Err(StreamError::unavailable("store request timed out")),
            };
            Some((block, (page, env)))
        });
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }
}
