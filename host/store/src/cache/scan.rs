//! Reads a sequence of runs with adaptive, parallel read-ahead.

use super::chunk::{Chunk, Extent};
use super::file::{self, FileReader};
use super::task::Task;
use super::{BlockCache, Class, Reservation};
use crate::Kind;
use crate::object::ReadError;
use crate::object::format::BLOCK_SIZE;
use crate::object::reader::cut;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// Bytes per request while memory is available.
const REQUEST_SIZE: u64 = 1 << 20;
/// The same for a reader that has gone past its first window. Each request costs the store CPU time, and is billed.
const LONG_REQUEST_SIZE: u64 = 4 << 20;
/// Bytes that a reader requests at once.
const INITIAL_WINDOW: u64 = 4 << 20;
const MAX_WINDOW: u64 = 64 << 20;
/// Chunks in a window, however small they are.
const MAX_CHUNKS: usize = 128;
/// A client that takes the first chunk within this time has its window opened.
const FAST_CLIENT: Duration = Duration::from_millis(500);
/// At the speed of the first window, an opened one arrives within this time. That is below the timeout of its requests.
const OPENED_WINDOW_TIME: Duration = Duration::from_secs(16);
/// Later on, the window grows only while requests are faster than this.
const FAST_REQUEST: Duration = Duration::from_millis(500);
/// Slower requests shrink the window. On a saturated link they would otherwise time out together.
const SLOW_REQUEST: Duration = Duration::from_secs(2);
/// After this, a direct file read gives way to store requests.
const FILE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of one reader.
pub(super) struct Scan {
    cache: BlockCache,
    class: Class,
    /// Not yet requested.
    extents: VecDeque<Extent>,
    /// Requested and not yet consumed.
    fetches: VecDeque<Fetch>,
    /// The rest of the chunk being consumed.
    current: Bytes,
    window: u64,
    opening: Opening,
    requested: u64,
    /// Set for a file store, until a direct read fails.
    files: Option<FileReader>,
}

/// The window opens once, so that a long read takes two round trips.
#[derive(Clone, Copy, PartialEq)]
enum Opening {
    AwaitsStore,
    AwaitsClient { since: Duration, latency: Duration },
    Done,
}

struct Fetch {
    chunk: Chunk,
    wanted: Range<u64>,
    source: Source,
    reservation: Option<Reservation>,
}

enum Source {
    Cache(Bytes),
    /// Also yields the duration of the request.
    Store(Task<Result<(Bytes, Duration), ReadError>>),
}

impl Scan {
    pub(crate) fn new(cache: BlockCache, extents: VecDeque<Extent>) -> Scan {
        let len: u64 = extents.iter().map(|extent| extent.wanted.end - extent.wanted.start).sum();
        Scan {
            class: if len > REQUEST_SIZE { Class::Bulk } else { Class::Small },
            files: (cache.inner.store.kind() == Kind::File).then(FileReader::default),
            cache,
            extents,
            fetches: VecDeque::new(),
            current: Bytes::new(),
            window: INITIAL_WINDOW,
            opening: Opening::AwaitsStore,
            requested: 0,
        }
    }

    pub(crate) fn into_stream(self) -> BoxStream<'static, Result<Bytes, ReadError>> {
        stream::try_unfold(self, |mut scan| async move { Ok(scan.next().await?.map(|bytes| (bytes, scan))) })
            .boxed()
    }

    /// Returns at most one cache block, because write timeouts apply to each frame of a response.
    async fn next(&mut self) -> Result<Option<Bytes>, ReadError> {
        if self.current.is_empty() {
            let Some(bytes) = self.next_chunk().await? else { return Ok(None) };
            self.current = bytes;
        }
        Ok(Some(self.current.split_to(self.current.len().min(self.cache.inner.block as usize))))
    }

    async fn next_chunk(&mut self) -> Result<Option<Bytes>, ReadError> {
        self.open_window();
        if self.fetches.is_empty() {
            if self.is_at_large_file_run() {
                match self.read_file().await {
                    Some(bytes) => return Ok(Some(bytes)),
                    None => self.files = None,
                }
            }
            self.fetch_required();
        }
        self.read_ahead();

        let Some(Fetch { chunk, wanted, source, reservation }) = self.fetches.pop_front() else {
            return Ok(None);
        };
        let bytes = match source {
            Source::Cache(bytes) => bytes,
            Source::Store(task) => {
                let waited = !task.is_finished();
                let (bytes, elapsed) = task.join().await?;
                self.resize_window(waited, elapsed, chunk.len());
                if self.opening == Opening::AwaitsStore {
                    self.opening =
                        Opening::AwaitsClient { since: self.cache.inner.store.now(), latency: elapsed };
                }
                bytes
            }
        };

        let bytes = cut(bytes, chunk.start, &wanted);
        Ok(Some(match reservation {
            Some(reservation) => reservation.attach(bytes),
            None => bytes,
        }))
    }

    fn is_at_large_file_run(&self) -> bool {
        self.files.is_some() && self.extents.front().is_some_and(|next| next.run.bytes() > file::CHUNK_SIZE)
    }

    async fn read_file(&mut self) -> Option<Bytes> {
        let chunk = self.extents.front()?.next_chunk(file::CHUNK_SIZE, BLOCK_SIZE);
        let read = self.files.as_mut()?.read(&self.cache, chunk);
        let bytes = self.cache.inner.store.env().timeout(FILE_TIMEOUT, read).await??;
        Some(cut(bytes, chunk.start, &self.advance(chunk)))
    }

    /// The sizes to try for the next request. They depend little on timing, so that readers share their chunks.
    fn request_sizes(&self) -> [u64; 2] {
        let is_long = self.requested >= INITIAL_WINDOW && self.window >= INITIAL_WINDOW;
        [if is_long { LONG_REQUEST_SIZE } else { REQUEST_SIZE }, REQUEST_SIZE]
            .map(|it| it.max(self.cache.inner.block))
    }

    /// The next chunk of the first size for which there is memory.
    fn reserve(&self, sizes: impl IntoIterator<Item = u64>, held: u64) -> Option<(Chunk, Reservation)> {
        let extent = self.extents.front()?;
        sizes.into_iter().find_map(|size| {
            let chunk = extent.next_chunk(size, self.cache.inner.block);
            Some((chunk, self.cache.memory().try_reserve(chunk.len(), held)?))
        })
    }

    /// Starts the fetch that the reader needs now, as large as memory allows.
    fn fetch_required(&mut self) {
        let Some(extent) = self.extents.front() else { return };
        let block = self.cache.inner.block;
        match self.reserve(self.request_sizes().into_iter().chain([block]), 0) {
            Some((chunk, reservation)) => self.fetch(chunk, Some(reservation), None),
            None => self.fetch(extent.next_chunk(BLOCK_SIZE, block), None, None),
        }
    }

    fn read_ahead(&mut self) {
        let mut held: u64 = self.fetches.iter().map(|fetch| fetch.chunk.len()).sum();
        while held < self.window && self.fetches.len() < MAX_CHUNKS && !self.is_at_large_file_run() {
            let Some((chunk, reservation)) = self.reserve(self.request_sizes(), held) else { return };
            if chunk.len() > REQUEST_SIZE && held + chunk.len() > self.window {
                return;
            }
            let Ok(request) = self.cache.inner.read_ahead.clone().try_acquire_owned() else { return };
            self.fetch(chunk, Some(reservation), Some(request));
            held += chunk.len();
        }
    }

    fn fetch(
        &mut self,
        chunk: Chunk,
        reservation: Option<Reservation>,
        request: Option<OwnedSemaphorePermit>,
    ) {
        let source = self.cache.cached(chunk).map(Source::Cache).unwrap_or_else(|| {
            let cache = self.cache.clone();
            let class = self.class;
            Source::Store(Task::spawn(async move {
                let _request = request;
                let clock = &cache.inner.store.env().clock;
                let started = clock.monotonic();
                let bytes = cache.chunk(chunk, class).await?;
                Ok((bytes, clock.monotonic().saturating_sub(started)))
            }))
        });
        let wanted = self.advance(chunk);
        self.requested += chunk.len();
        self.fetches.push_back(Fetch { chunk, wanted, source, reservation });
    }

    /// Removes and returns the part of the first extent that `chunk` covers.
    fn advance(&mut self, chunk: Chunk) -> Range<u64> {
        let wanted = &mut self.extents[0].wanted;
        let covered = wanted.start..wanted.end.min(chunk.end);
        wanted.start = covered.end;
        if wanted.is_empty() {
            self.extents.pop_front();
        }
        covered
    }

    fn open_window(&mut self) {
        let Opening::AwaitsClient { since, latency } = self.opening else { return };
        self.opening = Opening::Done;
        if self.cache.inner.store.now() < since + FAST_CLIENT && latency <= SLOW_REQUEST {
            let factor = OPENED_WINDOW_TIME.as_millis() / latency.as_millis().max(1);
            self.window = (INITIAL_WINDOW * factor as u64).min(MAX_WINDOW);
        }
    }

    fn resize_window(&mut self, waited: bool, elapsed: Duration, len: u64) {
        let in_flight = |fetch: &Fetch| matches!(&fetch.source, Source::Store(task) if !task.is_finished());
        if elapsed > SLOW_REQUEST {
            self.window = (self.window / 2).max(REQUEST_SIZE);
        } else if waited && elapsed < FAST_REQUEST {
            self.window = (self.window * 2).min(MAX_WINDOW);
        } else if self.window > INITIAL_WINDOW && self.fetches.iter().filter(|it| in_flight(it)).count() <= 1
        {
            // The client is slower than the store.
            self.window = (self.window - len.max(REQUEST_SIZE) / 2).max(INITIAL_WINDOW);
        }
    }
}
