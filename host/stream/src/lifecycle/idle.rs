//! Releases streams that are not in use. While a stream is open, every node holds memory for it, and placement
//! counts it as load.

use super::evict::least_recently_used;
use crate::Inner;
use crate::open::OpenStream;
use headwater_node_env::add;
use headwater_node_metadata::StreamId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// The idle timeout of a stream that no request has used since it was opened.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(10);
/// While a node is low on memory, a stream can be released after this long.
const PRESSURE_TIMEOUT: Duration = Duration::from_secs(5);
const MIN_INTERVAL: Duration = Duration::from_millis(20);
const MAX_RELEASE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_EXPIRY_INTERVAL: Duration = Duration::from_secs(15);

/// Releases the idle streams of one session in the background. `evict.rs` does so when a request needs a slot.
pub(crate) struct IdleRelease {
    inner: Arc<Inner>,
    /// Set when a node is low on memory, until some idle streams have been released.
    is_memory_wanted: AtomicBool,
}

impl IdleRelease {
    pub(crate) fn new(inner: Arc<Inner>) -> IdleRelease {
        IdleRelease { inner, is_memory_wanted: AtomicBool::new(false) }
    }

    /// Makes the next round also release some streams that have not reached their idle timeout.
    pub(crate) fn request_memory(&self) {
        self.is_memory_wanted.store(true, Relaxed);
    }

    /// Periodically releases idle streams and deletes expired ones.
    pub(crate) async fn run(self: Arc<Self>) {
        let expiry_interval = (self.inner.settings.idle_close / 8).clamp(MIN_INTERVAL, MAX_EXPIRY_INTERVAL);
        let interval = expiry_interval
            .min(self.inner.settings.finished_close / 4)
            .clamp(MIN_INTERVAL, MAX_RELEASE_INTERVAL);
        let expire = async {
            let mut absent = BTreeSet::new();
            while self.sleep_unless_stopped(expiry_interval).await {
                absent = self.load_absent(&absent).await;
                let expired =
                    self.inner.registry.all().into_iter().filter(|it| self.inner.is_expired(it)).collect();
                self.inner.expire_all(expired).await;
            }
        };
        let release = async {
            while self.sleep_unless_stopped(interval).await {
                self.release_selected(|| self.timed_out()).await;
                if self.is_memory_wanted.swap(false, Relaxed) {
                    self.release_selected(|| self.dispensable()).await;
                }
            }
        };
        tokio::join!(biased; expire, release);
    }

    /// Returns false as soon as the session ends or stops.
    async fn sleep_unless_stopped(&self, time: Duration) -> bool {
        self.inner.env.timeout(time, self.inner.stopped()).await.is_none()
    }

    async fn release_selected(&self, select: impl Fn() -> Vec<Arc<OpenStream>>) {
        if select().is_empty() {
            return;
        }
        if let Err(error) = self.inner.barrier().await {
            tracing::debug!(%error, "cannot release idle streams: read barrier failed");
            return;
        }
        // Select again, because requests may have arrived during the barrier.
        add(&self.inner.counters.idle_closes, self.inner.release_all(select()).await as u64);
    }

    /// The streams past their idle timeout.
    fn timed_out(&self) -> Vec<Arc<OpenStream>> {
        let now = self.inner.env.clock.monotonic();
        let mut ids = BTreeSet::new();
        self.inner.registry.for_each(|stream| {
            if stream.usage.is_idle_for(self.idle_timeout(stream), now) {
                ids.insert(stream.id);
            }
        });
        ids.into_iter()
            .filter_map(|id| self.inner.registry.get(id))
            .filter(|it| !self.inner.is_expired(it))
            .collect()
    }

    fn idle_timeout(&self, stream: &OpenStream) -> Duration {
        // Wait until the close is committed, because an earlier release would cost an extra write to the store.
        if stream.published().committed_eof {
            self.inner.settings.finished_close
        } else if stream.usage.is_unused() {
            self.inner.settings.idle_close.min(UNUSED_TIMEOUT)
        } else {
            self.inner.settings.idle_close
        }
    }

    /// The streams to release for a node that is low on memory. That node asks again if it is still low afterwards.
    fn dispensable(&self) -> Vec<Arc<OpenStream>> {
        let mut oldest = least_recently_used(&self.inner.registry, self.inner.registry.len().div_ceil(4));
        let now = self.inner.env.clock.monotonic();
        oldest.retain(|stream| {
            stream.usage.is_idle_for(PRESSURE_TIMEOUT, now) && !self.inner.is_expired(stream)
        });
        oldest
    }

    /// Loads owned streams that are not in memory, so that they are released or expire like the others. This
    /// happens when an `Open` was abandoned or a checkpoint read failed. Streams not already `absent` in the
    /// previous round may still be opening and are skipped.
    async fn load_absent(&self, absent: &BTreeSet<StreamId>) -> BTreeSet<StreamId> {
        let view = self.inner.log.view();
        let deadline = self.inner.deadline();
        let now: BTreeSet<_> =
            view.open_in(self.inner.session).filter(|id| self.inner.registry.get(*id).is_none()).collect();
        for id in now.intersection(absent) {
            if let Err(error) = self.inner.open_once(*id, deadline).await {
                tracing::debug!(stream = %id, %error, "failed to load an owned stream; will retry");
                if self.inner.remaining(deadline).is_zero() {
                    break;
                }
            }
        }
        now
    }
}
