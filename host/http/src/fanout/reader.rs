//! A live reader, which shares reads with the other readers of its stream on this node whenever it can.
//!
//! A result that is already in flight may predate a reader's request. So a reader takes data from the feed only
//! once it has reached a tail that the owner confirmed after it arrived. Every later tail is at least as fresh.

use super::feed::{self, Append, KEEPALIVE_INTERVAL, MIN_WAIT, Window};
use super::query::{Extent, ReadError};
use super::source::{Sessions, Source};
use super::{FanoutCounters, MAX_PIECE};
use crate::capacity::Origin;
use crate::shared::Shared;
use crate::target::{Target, owner_of};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use headwater_node_env::count;
use headwater_node_metadata::{CloseReason, NodeId, Position, StreamId};
use headwater_node_stream::{Attachment, Body, CountedReader, NewBytes, Read, ReadFrom};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// How long a feed outlives its last reader. All long-polls of a stream end at the same moment.
const LINGER: Duration = Duration::from_secs(1);

/// The audiences of a node, and what they have in common.
#[derive(Default)]
pub(crate) struct Audiences {
    /// By stream and offset lineage.
    streams: Mutex<HashMap<(StreamId, StreamId), Weak<Audience>>>,
    /// The memory of all windows.
    pub(super) window_bytes: AtomicUsize,
    pub(super) sessions: Sessions,
    pub counters: FanoutCounters,
}

/// The live readers of one stream.
struct Audience {
    source: Source,
    content_type: Arc<str>,
    /// Set before a read that ends the stream is returned.
    close_reason: OnceLock<CloseReason>,
    readers: AtomicUsize,
    /// Notified when the last reader leaves.
    deserted: Notify,
    feed: Mutex<Option<watch::Receiver<Window>>>,
    /// The number of requests for the tail that were started.
    confirmations: AtomicU64,
    /// The number and result of the last one that finished. Locked while one is in flight.
    confirmed: tokio::sync::Mutex<(u64, Option<Extent>)>,
}

impl Audience {
    /// Subscribes to the feed. If there is none, it starts one after the read `relayed`, or for several readers.
    fn feed(self: &Arc<Self>, relayed: Option<Extent>) -> Option<watch::Receiver<Window>> {
        let mut feed = self.feed.lock();
        feed.take_if(|ended| ended.has_changed().is_err());
        if feed.is_none() && (relayed.is_some() || self.readers.load(SeqCst) > 1) {
            let (sender, receiver) = watch::channel(relayed.map(Window::after).unwrap_or_default());
            tokio::spawn(self.clone().run_feed(sender));
            *feed = Some(receiver);
        }
        feed.clone()
    }

    async fn run_feed(self: Arc<Self>, window: watch::Sender<Window>) {
        let shared = &self.source.shared;
        let deserted = async {
            loop {
                self.deserted.notified().await;
                shared.env.clock.sleep(LINGER).await;
                if self.readers.load(SeqCst) == 0 {
                    return;
                }
            }
        };
        let mut stop = shared.stop.subscribe();
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = deserted => {}
            () = feed::run(&self.source, &window, &self.readers) => {}
        }
    }

    /// Returns a tail that the owner confirmed after this call began. Concurrent callers share a request.
    async fn confirm(&self) -> Option<Extent> {
        let started = self.confirmations.load(SeqCst);
        let is_fresh = |number: u64| {
            // Planted bug: see tests/simulation/workloads/planted.rs.
            headwater_node_env::fail_point_blocking!("bug.stale_tail", {
                return number >= started;
            });
            number > started
        };
        let mut confirmed = match self.confirmed.try_lock() {
            Ok(confirmed) => confirmed,
            Err(_) => match self.confirmed.lock().await {
                confirmed if is_fresh(confirmed.0) => return confirmed.1,
                confirmed => confirmed,
            },
        };
        let number = self.confirmations.fetch_add(1, SeqCst) + 1;
        let tail = self.source.read(ReadFrom::Now, 0, Duration::ZERO, None).await;
        *confirmed = (number, tail.ok().map(|(extent, _)| extent));
        confirmed.1
    }
}

impl Drop for Audience {
    fn drop(&mut self) {
        let key = (self.source.id, self.source.offsets);
        let mut streams = self.source.audiences.streams.lock();
        // A new reader may have replaced the entry already.
        if streams.get(&key).is_some_and(|entry| entry.strong_count() == 0) {
            streams.remove(&key);
        }
    }
}

/// One long-poll or SSE response.
pub(crate) struct Reader {
    audience: Arc<Audience>,
    feed: Option<watch::Receiver<Window>>,
    attachment: Option<Attachment>,
    /// The monotonic time from which it may start a feed for itself. `None` for a long-poll, which ends too soon.
    next_lone_feed: Option<Duration>,
    /// Whether it has reached a tail that was confirmed after it arrived.
    pub is_confirmed: bool,
    /// See [`Source::is_accepted`]. It covers no wait for appends, which could outlast the token.
    pub is_accepted: bool,
    _counted: Option<CountedReader>,
}

/// What follows a reader's position.
pub(crate) enum Next {
    Append(Arc<Append>),
    /// Like `Append`, but shared with no other reader.
    Own(Extent, Bytes),
    /// Empty if nothing was appended for a while.
    Read(Read),
}

impl Reader {
    /// Adds a reader to a stream's audience.
    pub(crate) fn new(shared: &Arc<Shared>, audiences: &Arc<Audiences>, target: &Target) -> Reader {
        let id = target.id;
        let offsets = target.lineage.id();
        let counted = shared.streams.load().as_deref().and_then(|streams| streams.count_reader(id));
        let mut streams = audiences.streams.lock();
        let audience = streams.get(&(id, offsets)).and_then(Weak::upgrade).unwrap_or_else(|| {
            let audience = Arc::new(Audience {
                source: Source {
                    shared: shared.clone(),
                    audiences: audiences.clone(),
                    id,
                    offsets,
                    is_accepted: false,
                },
                content_type: target.content_type.clone(),
                close_reason: OnceLock::new(),
                readers: AtomicUsize::new(0),
                deserted: Notify::new(),
                feed: Mutex::default(),
                confirmations: AtomicU64::new(0),
                confirmed: Default::default(),
            });
            streams.insert((id, offsets), Arc::downgrade(&audience));
            audience
        });
        audience.readers.fetch_add(1, SeqCst);
        Reader {
            audience,
            feed: None,
            attachment: None,
            next_lone_feed: None,
            is_confirmed: false,
            is_accepted: false,
            _counted: counted,
        }
    }

    /// Announces that the reader will take many appends, so that it pays to have them pushed to this node.
    pub(crate) fn stay(&mut self) {
        self.next_lone_feed = Some(Duration::ZERO);
    }

    /// Reads what the stream has now, without waiting. `owner` is the node that routing chose.
    pub(crate) async fn current(
        &mut self,
        from: ReadFrom,
        limit: u64,
        owner: Option<NodeId>,
    ) -> Result<Read, ReadError> {
        let read = match self.current_from_feed(from, limit).await {
            Some((extent, bytes)) => {
                self.count_shared();
                self.buffered(extent, bytes)
            }
            None => self.read_alone(from, limit, Duration::ZERO, owner).await?.1,
        };
        self.is_confirmed |= read.up_to_date;
        Ok(read)
    }

    /// Returns `None` for anything unusual, which the owner then explains.
    async fn current_from_feed(&self, from: ReadFrom, limit: u64) -> Option<(Extent, Bytes)> {
        let position = match from {
            ReadFrom::Start => return None,
            ReadFrom::Now => None,
            ReadFrom::At(position) => Some(position),
        };
        let mut feed = self.audience.feed(None)?;
        if position.is_some_and(|position| feed.borrow().has_passed(position)) {
            return None;
        }
        let tail = self.audience.confirm().await?;
        let position = position.unwrap_or(tail.next);
        if position == tail.next {
            return Some((tail, Bytes::new()));
        }
        if position < tail.earliest || position > tail.next {
            return None;
        }
        let has_tail = |last: Extent| (last.next, last.eof) >= (tail.next, tail.eof);
        let window = feed.wait_for(|window| window.last.is_some_and(has_tail)).await.ok()?;
        window.read(position, limit)
    }

    /// Waits for what follows `position`.
    pub(crate) async fn next(&mut self, position: Position, limit: u64) -> Result<Next, ReadError> {
        if let Some(next) = self.next_from_feed(position, limit).await {
            self.count_shared();
            return next;
        }
        let end = self.now() + KEEPALIVE_INTERVAL;
        if let Some(next) = self.next_attached(position, limit, end).await {
            return Ok(next);
        }
        self.attachment = None;
        let wait = end.saturating_sub(self.now()).max(MIN_WAIT);
        let (extent, read) = self.read_alone(ReadFrom::At(position), limit, wait, None).await?;
        self.is_confirmed |= read.up_to_date;
        self.start_lone_feed(extent);
        Ok(Next::Read(read))
    }

    /// Only a feed takes pushed appends, because it never waits for a client.
    fn start_lone_feed(&mut self, read: Extent) {
        let Some(earliest) = self.next_lone_feed.filter(|_| read.is_small_append()) else { return };
        let now = self.now();
        if now >= earliest && self.origin() == Origin::Peer {
            // A feed that ends at once, for lack of memory or at a large append, only adds reads.
            self.next_lone_feed = Some(now + KEEPALIVE_INTERVAL);
            self.feed = self.audience.feed(Some(read));
        }
    }

    /// Waits until there is data after `position`, or the stream is closed.
    pub(crate) async fn more(&mut self, position: Position, limit: u64) -> Result<Read, ReadError> {
        loop {
            match self.next(position, limit).await? {
                Next::Append(append) => return Ok(self.buffered(append.extent, append.bytes.clone())),
                Next::Own(extent, bytes) => return Ok(self.buffered(extent, bytes)),
                Next::Read(read) if read.is_empty() && !read.eof => {}
                Next::Read(read) => return Ok(read),
            }
        }
    }

    async fn next_from_feed(&mut self, position: Position, limit: u64) -> Option<Result<Next, ReadError>> {
        if self.feed.is_none() && self.is_confirmed {
            self.feed = self.audience.feed(None);
        }
        let feed = self.feed.as_mut()?;

        let mut has_waited = false;
        let (extent, bytes) = loop {
            {
                let window = feed.borrow_and_update();
                if let Some(append) = window.append.as_ref().filter(|it| it.extent.start == position) {
                    return Some(Ok(Next::Append(append.clone())));
                }
                // The feed has used up the deadline. Any other failure may depend on the position.
                if has_waited && let Some(failure @ ReadError::Unavailable(_)) = &window.failure {
                    return Some(Err(failure.clone()));
                }

                let is_quiet = has_waited && window.is_idle;
                let has_news =
                    |last: Extent| last.next > position || (last.next == position && (last.eof || is_quiet));
                if window.last.is_some_and(has_news) {
                    break window.read(position, limit.min(MAX_PIECE as u64))?;
                }
            }

            if feed.changed().await.is_err() {
                self.feed = None;
                return None;
            }
            has_waited = true;
        };

        Some(Ok(Next::Read(self.buffered(extent, bytes))))
    }

    /// Takes the next append straight from a stream that is open on this node. Returns `None` for anything unusual.
    async fn next_attached(&mut self, start: Position, limit: u64, end: Duration) -> Option<Next> {
        let source = &self.audience.source;
        if self.attachment.is_none() && self.is_confirmed {
            self.attachment = source.shared.streams.load().as_deref()?.attach(source.id);
        }
        let NewBytes { bytes, earliest, offsets, expires_ms } =
            self.attachment.as_mut()?.next(start, limit.min(MAX_PIECE as u64), end).await?;
        if offsets != source.offsets || source.shared.is_ahead_of_archive(Some(source.id), false) {
            return None;
        }
        let next = Position(start.0 + bytes.len() as u64);
        let extent =
            Extent { earliest, start, next, up_to_date: true, eof: false, expires_ms, close_reason: None };
        Some(Next::Own(extent, bytes))
    }

    /// Where this reader's own reads come from.
    pub(crate) fn origin(&self) -> Origin {
        let Source { shared, id, .. } = &self.audience.source;
        match owner_of(&shared.log.view(), *id) {
            Some(owner) if owner != shared.node => Origin::Peer,
            _ => Origin::Local,
        }
    }

    fn now(&self) -> Duration {
        self.audience.source.shared.env.clock.monotonic()
    }

    async fn read_alone(
        &self,
        from: ReadFrom,
        limit: u64,
        wait: Duration,
        node: Option<NodeId>,
    ) -> Result<(Extent, Read), ReadError> {
        let source =
            Source { is_accepted: self.is_accepted && wait.is_zero(), ..self.audience.source.clone() };
        let (extent, body) = source.read(from, limit, wait, node).await?;
        Ok((extent, self.result(extent, source.resumable(extent, body))))
    }

    /// A read of bytes that are in memory.
    pub(crate) fn buffered(&self, extent: Extent, bytes: Bytes) -> Read {
        self.result(extent, stream::iter((!bytes.is_empty()).then_some(Ok(bytes))).boxed())
    }

    fn result(&self, extent: Extent, body: Body) -> Read {
        let Extent { start, next, up_to_date, eof, expires_ms, .. } = extent;
        self.record_close_reason(extent.close_reason);
        Read {
            content_type: self.audience.content_type.clone(),
            start,
            next,
            up_to_date,
            eof,
            expires_ms,
            body,
        }
    }

    /// Why the stream was closed, once a read has reached its end.
    pub(crate) fn close_reason(&self) -> Option<CloseReason> {
        self.audience.close_reason.get().copied()
    }

    /// Keeps the reason that came with a read.
    pub(crate) fn record_close_reason(&self, reason: Option<CloseReason>) {
        if let Some(reason) = reason {
            self.audience.close_reason.get_or_init(|| reason);
        }
    }

    fn count_shared(&self) {
        count(&self.audience.source.audiences.counters.shared_reads);
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if self.audience.readers.fetch_sub(1, SeqCst) == 1 {
            self.audience.deserted.notify_one();
        }
    }
}
