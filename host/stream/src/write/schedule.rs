//! Decides when to commit.
//!
//! A commit adds a run to the metadata for every dirty stream, so later is cheaper. Memory, recovery time
//! and age-based retention limit the delay.

use crate::Inner;
use crate::api::StreamError;
use headwater_node_store::Kind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Uncommitted bytes that trigger a commit. Recovery fetches this much from an object store quickly.
const TRIGGER_BYTES: u64 = 16 << 20;
/// On a disk, commits wait for runs of this average size, which compaction does not rewrite.
const FILE_RUN_BYTES: u64 = 512 << 10;
/// The commit task checks the size trigger each time this many bytes have become durable.
const WAKE_BYTES: u64 = 1 << 20;

/// Wakes the commit task.
#[derive(Default)]
pub(crate) struct CommitSignal {
    wake: Notify,
    requested: AtomicBool,
    /// Bytes that became durable since the last commit began.
    bytes: AtomicU64,
}

impl CommitSignal {
    /// Requests an immediate commit.
    pub(crate) fn request(&self) {
        self.requested.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Whether a commit was requested since the last one began.
    pub(crate) fn is_requested(&self) -> bool {
        self.requested.load(Ordering::Acquire)
    }

    /// Records newly durable bytes.
    pub(crate) fn durable(&self, bytes: u64) {
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before % WAKE_BYTES + bytes >= WAKE_BYTES || self.is_requested() {
            self.wake.notify_one();
        }
    }
}

impl Inner {
    pub(crate) async fn commit_loop(self: Arc<Self>) {
        let period =
            (self.settings.commit_age / 4).clamp(Duration::from_millis(5), Duration::from_millis(500));
        let mut tick = self.env.clock.sleep(period);
        let mut last = self.env.clock.monotonic();
        let mut ended = self.ended.subscribe();
        loop {
            let is_tick = tokio::select! {
                biased;
                _ = ended.wait_for(|ended| *ended) => return,
                () = &mut tick => true,
                () = self.signal.wake.notified() => false,
            };
            while self.check_session().is_ok() && (self.is_urgent() || (is_tick && self.is_overdue(last))) {
                last = self.env.clock.monotonic();
                self.signal.requested.store(false, Ordering::Release);
                self.signal.bytes.store(0, Ordering::Relaxed);
                match self.commit_all().await {
                    Ok(true) => {}
                    Ok(false) => break,
                    Err(StreamError::Fenced) => return,
                    Err(_) => self.env.clock.sleep(Duration::from_millis(500)).await,
                }
            }
            if is_tick {
                tick = self.env.clock.sleep(period);
            }
        }
    }

    /// Whether a commit was requested or enough bytes are waiting.
    fn is_urgent(&self) -> bool {
        let capacity = self.settings.uncommitted_bytes as u64;
        let reserved = capacity.saturating_sub(self.memory.available_permits() as u64);
        // Records of deleted streams take space in the WAL but not in memory.
        let waiting = reserved.max(self.signal.bytes.load(Ordering::Relaxed));
        // Large runs pay off if they are written to a disk, and are affordable if recovery reads them from one.
        let kind = if self.stores.main.kind() == Kind::File {
            self.stores.wal().kind()
        } else {
            self.stores.main.kind()
        };
        let trigger = trigger_bytes(kind, self.registry.dirty_len() as u64, capacity);
        (self.signal.is_requested() || waiting >= trigger) && self.registry.is_dirty()
    }

    /// Whether the WAL is too long or too old. Visits every dirty stream. The last commit began at `last`.
    fn is_overdue(&self, last: Duration) -> bool {
        // Objects without records (proofs) are trimmed too.
        let (objects, _) = self.wal.backlog();
        if objects >= self.settings.commit_objects {
            return true;
        }
        // A WAL with only committed records or records of deleted streams still needs trimming.
        let since = self.registry.oldest_dirty().or((objects > 0).then_some(last));
        since
            .is_some_and(|since| self.env.clock.monotonic().saturating_sub(since) >= self.settings.commit_age)
    }
}

/// Leaves most of `capacity` for the appends that arrive during the commit.
fn trigger_bytes(store: Kind, dirty_streams: u64, capacity: u64) -> u64 {
    let preferred = match store {
        Kind::File => TRIGGER_BYTES.max(dirty_streams * FILE_RUN_BYTES),
        Kind::S3 | Kind::Memory => TRIGGER_BYTES,
    };
    preferred.min(capacity / 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_trigger_grows_with_streams_only_on_a_disk_and_within_memory() {
        let mebibytes =
            |store, capacity: u64| [1, 64, 10_000].map(|n| trigger_bytes(store, n, capacity << 20) >> 20);
        assert_eq!(mebibytes(Kind::File, 256), [16, 32, 85]);
        assert_eq!(mebibytes(Kind::S3, 256), [16; 3]);
        assert_eq!(mebibytes(Kind::File, 30), [10; 3]);
    }
}
