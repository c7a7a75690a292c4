//! Waits for the appends to a stream on behalf of all its readers on this node, and keeps the recent ones.
//!
//! A feed never waits for a reader. It skips what is too large to keep, and readers read that for themselves, like
//! anything else before its window.

use super::delivery::deliver;
use super::push::Receiver;
use super::query::{Extent, ReadError};
use super::source::Source;
use bytes::Bytes;
use headwater_node_env::count;
use headwater_node_metadata::Position;
use headwater_node_protocol::sse::{Encoder, State};
use headwater_node_stream::ReadFrom;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// Bytes encoded at once, which bounds the events queued for a slow client.
pub(crate) const MAX_PIECE: usize = 64 << 10;
/// The longest wait for data. SSE readers then get a keep-alive comment.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The owner takes a read without any wait for that of a new reader.
pub(crate) const MIN_WAIT: Duration = Duration::from_millis(1);
/// Size limit of one window.
const MAX_WINDOW: usize = 256 << 10;
/// Size limit of the window of a lone reader, which has to bridge only the time until its task runs.
const MAX_LONE_WINDOW: usize = 2 << 10;
/// Size limit of all windows of a node.
const MAX_WINDOWS: usize = 32 << 20;
/// How long a window keeps data while more arrives. Enough for a client to send its next long-poll.
const MAX_AGE: Duration = Duration::from_secs(2);
/// Frames per append. Readers that connected within a minute have at most this many cursors.
const FRAMES: usize = 4;
/// Approximate memory of an append's encodings, as a multiple of its size.
const ENCODED_SIZE: usize = 7;
/// Approximate memory of a chunk besides its bytes.
const CHUNK_OVERHEAD: usize = 128;

/// The recent data of a stream.
#[derive(Default)]
pub(crate) struct Window {
    /// Contiguous, up to the end of `last`.
    chunks: VecDeque<Chunk>,
    /// Their memory.
    size: usize,
    /// The feed's last read. `None` before the first and after a failure.
    pub last: Option<Extent>,
    /// The bytes of that read, if they end at the tail of a stream that is not closed.
    pub append: Option<Arc<Append>>,
    /// That read waited and found nothing.
    pub is_idle: bool,
    /// Why the feed ended.
    pub failure: Option<ReadError>,
}

struct Chunk {
    start: Position,
    bytes: Bytes,
    /// Monotonic time.
    read_at: Duration,
}

impl Window {
    /// The window of a feed that starts where this read has ended.
    pub(crate) fn after(read: Extent) -> Window {
        Window { last: Some(Extent { start: read.next, ..read }), ..Window::default() }
    }

    /// Whether the data at `position` will never be in the window.
    pub(crate) fn has_passed(&self, position: Position) -> bool {
        let start = self.chunks.front().map(|chunk| chunk.start).or(self.last.map(|last| last.next));
        start.is_some_and(|start| position < start)
    }

    /// Returns about `limit` bytes from `position`, or `None` if that is outside the window.
    pub(crate) fn read(&self, position: Position, limit: u64) -> Option<(Extent, Bytes)> {
        let last = self.last?;
        if self.has_passed(position) || position > last.next {
            return None;
        }
        let skipped = self.chunks.partition_point(|it| it.start.0 + it.bytes.len() as u64 <= position.0);
        let mut pieces = Vec::new();
        let mut next = position;
        for chunk in self.chunks.range(skipped..) {
            let piece = chunk.bytes.slice((next.0 - chunk.start.0) as usize..);
            next.0 += piece.len() as u64;
            pieces.push(piece);
            if next.0 - position.0 >= limit {
                break;
            }
        }
        let bytes = if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() };
        let up_to_date = last.up_to_date && next == last.next;
        let eof = last.eof && next == last.next;
        Some((Extent { start: position, next, up_to_date, eof, ..last }, bytes))
    }

    /// Adds the result of a read. Without its bytes, the window starts again after them.
    fn push(&mut self, extent: Extent, bytes: Option<Bytes>, now: Duration, max_size: usize) {
        let is_idle = self.last.is_some() && extent.is_empty();
        (self.last, self.append, self.is_idle) = (Some(extent), None, is_idle);
        let Some(bytes) = bytes else { return self.clear() };
        if !bytes.is_empty() {
            if extent.up_to_date && !extent.eof {
                self.append = Some(Arc::new(Append::new(extent, bytes.clone())));
            }
            self.size += bytes.len() + CHUNK_OVERHEAD;
            self.chunks.push_back(Chunk { start: extent.start, bytes, read_at: now });
        }
        while let Some(oldest) = self.chunks.front()
            && (self.size > max_size || oldest.start < extent.earliest || oldest.read_at + MAX_AGE < now)
        {
            self.size -= oldest.bytes.len() + CHUNK_OVERHEAD;
            self.chunks.pop_front();
        }
    }

    fn clear(&mut self) {
        (self.chunks, self.size, self.append) = (VecDeque::new(), 0, None);
    }

    fn memory(&self) -> usize {
        self.size + self.append.as_ref().map_or(0, |append| append.bytes.len() * ENCODED_SIZE)
    }
}

/// The newest data of a stream, which is encoded once for its SSE readers.
pub(crate) struct Append {
    pub extent: Extent,
    pub bytes: Bytes,
    encoded: OnceLock<Encoded>,
    /// Both events, by the cursor in the `control` event.
    frames: [OnceLock<(u64, Bytes)>; FRAMES],
}

struct Encoded {
    before: Encoder,
    data: String,
    after: Encoder,
}

impl Append {
    fn new(extent: Extent, bytes: Bytes) -> Append {
        Append { extent, bytes, encoded: OnceLock::new(), frames: Default::default() }
    }

    /// Returns the `data` and `control` events, and advances `encoder` past them. A new frame must pass `reserve`, or
    /// nothing happens.
    pub(crate) fn events(
        &self,
        encoder: &mut Encoder,
        cursor: u64,
        reserve: impl FnOnce(Bytes) -> Option<Bytes>,
    ) -> Option<Bytes> {
        let encoded = self.encoded.get_or_init(|| {
            let mut after = encoder.clone();
            // Only data that ends inside a JSON message needs the cursor, and the tail never does.
            let data = after.data(&self.bytes, false, 0);
            Encoded { before: encoder.clone(), data, after }
        });
        // A reader that began inside a character or a line break encodes differently.
        if encoded.before != *encoder {
            return None;
        }

        let slot = &self.frames[(cursor % FRAMES as u64) as usize];
        let frame = match slot.get() {
            Some((shared, frame)) if *shared == cursor => frame.clone(),
            _ => {
                let mut control = String::new();
                encoded.after.control(State { up_to_date: true, closed: false, cursor }, &mut control);
                let frame = reserve(Bytes::from([&*encoded.data, &*control].concat()))?;
                slot.get_or_init(|| (cursor, frame.clone()));
                frame
            }
        };
        encoder.clone_from(&encoded.after);
        Some(frame)
    }
}

/// A window's part of the node's memory for windows.
struct Reservation<'a> {
    total: &'a AtomicUsize,
    limit: usize,
    bytes: usize,
}

impl Reservation<'_> {
    /// Holds `bytes` from now on, or nothing if that would exceed the limit.
    fn resize(&mut self, bytes: usize) -> bool {
        self.total.fetch_sub(self.bytes, Relaxed);
        let add = |total: usize| Some(total + bytes).filter(|total| *total <= self.limit);
        let fits = self.total.try_update(Relaxed, Relaxed, add).is_ok();
        self.bytes = if fits { bytes } else { 0 };
        fits
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

/// Follows the stream from the end of the window, or else from its tail. Returns after a failure, or once it is of no
/// use to a lone reader.
pub(crate) async fn run(source: &Source, window: &watch::Sender<Window>, readers: &AtomicUsize) {
    let shared = &source.shared;
    let share = shared.settings.memory.connections.and_then(|share| usize::try_from(share / 4).ok());
    let limit = share.unwrap_or(MAX_WINDOWS).min(MAX_WINDOWS);
    let memory = Reservation { total: &source.audiences.window_bytes, limit, bytes: 0 };

    let last = window.borrow().last;
    let last_time = shared.env.clock.monotonic();
    let mut feed = Feed { source, window, readers, memory, last, last_time };
    loop {
        match feed.read().await {
            Ok(ControlFlow::Continue(())) => {}
            Ok(ControlFlow::Break(())) => return,
            Err(error) => {
                window.send_replace(Window { failure: Some(error), ..Window::default() });
                return;
            }
        }

        if feed.last.is_some_and(|last| last.eof) {
            return std::future::pending().await;
        }
    }
}

struct Feed<'a> {
    source: &'a Source,
    window: &'a watch::Sender<Window>,
    readers: &'a AtomicUsize,
    memory: Reservation<'a>,
    last: Option<Extent>,
    /// When the window last changed, in monotonic time.
    last_time: Duration,
}

impl Feed<'_> {
    /// Adds the result of one read to the window, and then whatever the owner pushes after it.
    async fn read(&mut self) -> Result<ControlFlow<()>, ReadError> {
        let Source { shared, .. } = self.source;
        let silence = shared.env.clock.monotonic().saturating_sub(self.last_time);
        let (from, wait) = match self.last {
            Some(last) => (ReadFrom::At(last.next), KEEPALIVE_INTERVAL.saturating_sub(silence).max(MIN_WAIT)),
            None => (ReadFrom::Now, Duration::ZERO),
        };
        let (extent, body) = self.source.follow(from, MAX_PIECE as u64, wait).await?;

        let mut receiver = Receiver::new(body);
        let is_kept = extent.len() <= MAX_PIECE as u64;
        let bytes = if is_kept { receiver.bytes(extent.len() as usize).await } else { None };
        let has_pushes = bytes.is_some() && extent.is_small_append();
        let flow = self.publish(extent, bytes);
        if flow.is_break() || !has_pushes {
            return Ok(flow);
        }

        // The owner ends its response by then, unless it has fallen silent.
        let end = self.last_time + KEEPALIVE_INTERVAL;
        let flow = shared.env.timeout_at(end, self.take_pushes(receiver, extent.next)).await;
        Ok(flow.unwrap_or(ControlFlow::Continue(())))
    }

    async fn take_pushes(&mut self, mut receiver: Receiver, mut position: Position) -> ControlFlow<()> {
        while let Some((extent, bytes)) = receiver.append(position).await {
            count(&self.source.audiences.counters.pushes);
            position = extent.next;
            self.publish(extent, Some(bytes))?;
        }
        ControlFlow::Continue(())
    }

    /// Breaks if a lone reader has to read these bytes for itself, because they would then be read twice.
    fn publish(&mut self, extent: Extent, bytes: Option<Bytes>) -> ControlFlow<()> {
        self.last = Some(extent);
        self.last_time = self.source.shared.env.clock.monotonic();
        let is_lone = self.readers.load(Relaxed) <= 1;
        let max_size =
            if is_lone { MAX_LONE_WINDOW.max(extent.len() as usize + CHUNK_OVERHEAD) } else { MAX_WINDOW };

        let mut is_kept = bytes.is_some();
        let update = |window: &mut Window| {
            window.push(extent, bytes, self.last_time, max_size);
            if !self.memory.resize(window.memory()) {
                window.clear();
                is_kept = false;
            }
        };
        deliver(|| self.window.send_modify(update));

        if is_lone && !is_kept { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::StreamId;
    use headwater_node_protocol::sse::Encoding;

    fn extent(start: u64, length: usize) -> Extent {
        let [earliest, start, next] = [0, start, start + length as u64].map(Position);
        Extent { earliest, start, next, up_to_date: true, eof: false, expires_ms: None, close_reason: None }
    }

    fn push(window: &mut Window, text: &str, now: Duration) {
        let start = window.last.map_or(0, |last| last.next.0);
        window.push(extent(start, text.len()), Some(text.to_owned().into()), now, MAX_WINDOW);
    }

    fn read(window: &Window, position: u64, limit: u64) -> Option<(Bytes, bool)> {
        window.read(Position(position), limit).map(|(extent, bytes)| (bytes, extent.up_to_date))
    }

    #[test]
    fn only_a_read_to_the_end_of_the_window_is_up_to_date() {
        let mut window = Window::default();
        for text in ["abc", "de", "f"] {
            push(&mut window, text, Duration::ZERO);
        }
        assert_eq!(read(&window, 1, 100), Some(("bcdef".into(), true)));
        assert_eq!(read(&window, 1, 3), Some(("bcde".into(), false)));
        assert_eq!(read(&window, 6, 100), Some(("".into(), true)));
        assert_eq!(read(&window, 7, 100), None);
    }

    #[test]
    fn a_window_drops_old_excess_trimmed_and_skipped_data() {
        let mut window = Window::default();
        let later = MAX_AGE * 2;
        let first = |window: &Window| window.chunks.front().map(|chunk| chunk.start.0);
        push(&mut window, "old", Duration::ZERO);
        push(&mut window, "new", later);
        assert_eq!((first(&window), read(&window, 0, 100)), (Some(3), None));

        for _ in 0..10 {
            push(&mut window, &"x".repeat(MAX_PIECE), later);
            assert!(window.size <= MAX_WINDOW);
        }
        let end = window.last.unwrap().next;
        window.push(Extent { earliest: end, ..extent(end.0, 1) }, Some("y".into()), later, MAX_WINDOW);
        assert_eq!(first(&window), Some(end.0));

        window.push(extent(end.0 + 1, 1 << 20), None, later, MAX_WINDOW);
        assert_eq!((first(&window), window.memory()), (None, 0));
    }

    #[test]
    fn windows_share_a_memory_limit() {
        let total = AtomicUsize::new(0);
        let [mut one, mut other] = [(); 2].map(|()| Reservation { total: &total, limit: 10, bytes: 0 });
        assert!(one.resize(6) && other.resize(4) && !other.resize(5));
        assert_eq!(total.load(Relaxed), 6);
        drop(one);
        assert!(other.resize(10));
    }

    #[test]
    fn readers_get_their_own_events_and_share_equal_ones() {
        let append = Append::new(extent(1, 3), "\nab".into());
        let fresh = Encoder::new(Encoding::Text, StreamId(1).into(), Position(1));
        let mut after_return = Encoder::new(Encoding::Text, StreamId(1).into(), Position(0));
        after_return.piece(b"\r", None, 0);
        let frames = [7, 7, 7 + FRAMES as u64, 8].map(|cursor| {
            let mut shared = fresh.clone();
            let mut alone = fresh.clone();
            let frame = append.events(&mut shared, cursor, Some).unwrap();
            let state = State { up_to_date: true, closed: false, cursor };
            assert_eq!(frame, alone.piece(&append.bytes, Some(state), cursor));
            assert_eq!(shared, alone);
            frame
        });
        assert_eq!(frames[0].as_ptr(), frames[1].as_ptr());

        // These have to encode for themselves.
        for (encoder, cursor) in [(&after_return, 7), (&fresh, 9)] {
            let mut unchanged = encoder.clone();
            assert_eq!(append.events(&mut unchanged, cursor, |_| None), None);
            assert_eq!(unchanged, *encoder);
        }
    }
}
