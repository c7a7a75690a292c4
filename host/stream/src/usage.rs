//! Tracks the usage of an open stream. Requests prevent idle release, live readers prevent expiry, and
//! touches renew the TTL.

use crate::open::OpenStream;
use crate::traffic::Meter;
use headwater_node_env::Clock;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// The usage of one open stream.
pub(crate) struct Usage {
    requests: AtomicUsize,
    live: AtomicUsize,
    /// When it was opened, in monotonic milliseconds.
    opened_ms: u64,
    /// End of the last request, in monotonic milliseconds. 0 if there was none.
    used_ms: AtomicU64,
    /// Last touch, in Unix milliseconds.
    touched_ms: AtomicU64,
    /// Touched while cluster time was unknown.
    undated: AtomicBool,
    appends: AtomicU64,
    bytes: AtomicU64,
    /// The rates of `appends` and `bytes`. Appends do not lock it.
    pub meter: Mutex<Meter>,
}

/// A guard that marks a stream as in use.
pub(crate) struct InUse {
    stream: Arc<OpenStream>,
    clock: Arc<dyn Clock>,
    passive: bool,
}

/// A guard that marks a stream as having a live reader.
pub(crate) struct LiveReader {
    stream: Arc<OpenStream>,
}

impl Usage {
    /// Unused since `now` (monotonic), last touched at `touched_ms`.
    pub(crate) fn new(now: Duration, touched_ms: u64) -> Usage {
        Usage {
            requests: AtomicUsize::new(0),
            live: AtomicUsize::new(0),
            opened_ms: millis(now),
            used_ms: AtomicU64::new(0),
            touched_ms: AtomicU64::new(touched_ms),
            undated: AtomicBool::new(false),
            appends: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            meter: Mutex::default(),
        }
    }

    /// Records a durable append.
    pub(crate) fn appended(&self, bytes: u64) {
        self.appends.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Durable appends since it was opened, and their bytes.
    pub(crate) fn totals(&self) -> (u64, u64) {
        (self.appends.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed))
    }

    /// Renews the TTL. Without a time, the touch is timestamped once cluster time is known.
    pub(crate) fn touch(&self, now_ms: Option<u64>) {
        match now_ms {
            Some(now_ms) => drop(self.touched_ms.fetch_max(now_ms, Ordering::Relaxed)),
            None => self.undated.store(true, Ordering::Relaxed),
        }
    }

    /// Whether there were touches whose time is not known.
    pub(crate) fn is_undated(&self) -> bool {
        self.undated.load(Ordering::Relaxed)
    }

    /// Timestamps any undated touch.
    pub(crate) fn date(&self, now_ms: u64) {
        if self.undated.swap(false, Ordering::Relaxed) {
            self.touch(Some(now_ms));
        }
    }

    /// The last touch, in Unix milliseconds.
    pub(crate) fn touched_ms(&self) -> u64 {
        self.touched_ms.load(Ordering::Relaxed)
    }

    /// Whether the stream has a live reader.
    pub(crate) fn has_live_reader(&self) -> bool {
        self.live.load(Ordering::Relaxed) > 0
    }

    /// The monotonic time at which the last use ended. `None` while in use.
    pub(crate) fn idle_since(&self) -> Option<Duration> {
        let idle = self.requests.load(Ordering::Relaxed) == 0;
        idle.then(|| Duration::from_millis(self.used_ms.load(Ordering::Relaxed).max(self.opened_ms)))
    }

    /// Whether the last use ended at least `time` before `now`.
    pub(crate) fn is_idle_for(&self, time: Duration, now: Duration) -> bool {
        self.idle_since().is_some_and(|since| now.saturating_sub(since) >= time)
    }

    /// Whether no use has ended since it was opened.
    pub(crate) fn is_unused(&self) -> bool {
        self.used_ms.load(Ordering::Relaxed) == 0
    }
}

impl InUse {
    /// Begins a use.
    pub(crate) fn new(stream: Arc<OpenStream>, clock: Arc<dyn Clock>) -> InUse {
        stream.usage.requests.fetch_add(1, Ordering::Relaxed);
        InUse { stream, clock, passive: false }
    }

    /// The stream.
    pub(crate) fn stream(&self) -> &Arc<OpenStream> {
        &self.stream
    }

    /// Prevents this use from resetting the idle timer.
    pub(crate) fn set_passive(&mut self) {
        self.passive = true;
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let usage = &self.stream.usage;
        if !self.passive {
            usage.used_ms.fetch_max(millis(self.clock.monotonic()).max(1), Ordering::Relaxed);
        }
        usage.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

impl LiveReader {
    /// Registers a live reader.
    pub(crate) fn new(stream: Arc<OpenStream>) -> LiveReader {
        stream.usage.live.fetch_add(1, Ordering::Relaxed);
        LiveReader { stream }
    }
}

impl Drop for LiveReader {
    fn drop(&mut self) {
        self.stream.usage.live.fetch_sub(1, Ordering::Relaxed);
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
