//! Bounds the frames that an SSE response has queued on its connection.
//!
//! A response has at most two large frames queued, and those are reserved. Without a reservation it continues in small
//! frames, one at a time, so that stalled readers can slow a quick one but never stop it.

use super::Capacity;
use super::outbox::Outbox;
use bytes::Bytes;
use headwater_node_env::Clock;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// The events for this much data usually need no reservation.
pub(crate) const SMALL_PIECE: usize = 4 << 10;
/// Those for this much never do, even if each byte becomes a line.
pub(crate) const SMALLEST_PIECE: usize = 512;
/// The largest frame without a reservation.
const MAX_UNRESERVED: usize = 6 << 10;
/// Small frames are tracked only once they add up to this, because tracking takes an allocation.
const MAX_UNTRACKED: usize = 2 << 10;
/// A reader is slow if a frame has waited this long.
const SLOW_FRAME: Duration = Duration::from_millis(250);
/// It stays so for this many bytes, because a socket takes data in bursts.
const SLOW_BYTES: usize = 128 << 10;

/// The queued frames of one SSE response.
pub(crate) struct EventQueue {
    capacity: Arc<Capacity>,
    outbox: Outbox,
    /// The bytes since the last tracked frame.
    untracked: usize,
    /// How many tracked frames may remain before the next frame is made.
    max_queued: usize,
    /// The bytes that the reader must take promptly before it no longer counts as slow.
    slow_for: Arc<AtomicUsize>,
}

struct Reserved {
    frame: Bytes,
    _reservation: OwnedSemaphorePermit,
}

/// Measures how long a frame was queued.
struct Stopwatch {
    clock: Arc<dyn Clock>,
    started: Duration,
    bytes: usize,
    slow_for: Arc<AtomicUsize>,
}

impl EventQueue {
    pub(crate) fn new(capacity: Arc<Capacity>) -> EventQueue {
        EventQueue {
            capacity,
            outbox: Outbox::default(),
            untracked: 0,
            max_queued: 1,
            slow_for: Arc::default(),
        }
    }

    /// Waits until there is room for another frame.
    pub(crate) async fn ready(&self) {
        if self.outbox.has_more_than(self.max_queued) {
            poll_fn(|context| self.outbox.poll_at_most(self.max_queued, context)).await;
        }
    }

    /// Whether the reader has recently kept a frame waiting.
    pub(crate) fn is_slow(&self) -> bool {
        self.slow_for.load(Relaxed) > 0
    }

    /// Whether a frame of `bytes` could be reserved now. A slow reader leaves half of the memory to others.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        let capacity = &self.capacity;
        let for_others = if self.is_slow() { capacity.events_size / 2 } else { 0 };
        capacity.events.available_permits() >= bytes + for_others
    }

    /// Reserves a frame's memory until its last copy is dropped. Returns `None` if the frame must be made smaller.
    pub(crate) fn reserve(&self, frame: Bytes) -> Option<Bytes> {
        if frame.len() <= MAX_UNRESERVED {
            return Some(frame);
        }

        let permits = u32::try_from(frame.len()).ok().filter(|_| self.has_room(frame.len()))?;
        let _reservation = self.capacity.events.clone().try_acquire_many_owned(permits).ok()?;
        Some(Bytes::from_owner(Reserved { frame, _reservation }))
    }

    /// Adds a frame that has passed [`EventQueue::reserve`], and returns it for the connection.
    pub(crate) fn push(&mut self, frame: Bytes) -> Bytes {
        self.untracked += frame.len();
        if self.untracked < MAX_UNTRACKED {
            return frame;
        }

        let fills_allowance = (MAX_UNTRACKED..=MAX_UNRESERVED).contains(&frame.len());
        self.max_queued = if fills_allowance { 0 } else { 1 };

        let clock = self.capacity.env.clock.clone();
        let started = clock.monotonic();
        let bytes = std::mem::take(&mut self.untracked);
        self.outbox.track(frame, Stopwatch { clock, started, bytes, slow_for: self.slow_for.clone() })
    }
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

impl Drop for Stopwatch {
    fn drop(&mut self) {
        let was_slow = self.clock.monotonic() >= self.started + SLOW_FRAME;
        let slow_for =
            if was_slow { SLOW_BYTES } else { self.slow_for.load(Relaxed).saturating_sub(self.bytes) };
        self.slow_for.store(slow_for, Relaxed);
    }
}
