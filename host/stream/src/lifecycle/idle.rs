//! Decides when a stream that is not in use is released. Every node holds memory for it until then, and placement
//! counts it.

use crate::Inner;
use crate::open::OpenStream;
use headwater_env::add;
use headwater_metadata::StreamId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The idle timeout of a stream that no request has used since it was opened.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(10);
/// While a node is low on memory, a stream can be released after this long.
const PRESSURE_TIMEOUT: Duration = Duration::from_secs(5);
const MIN_INTERVAL: Duration = Duration::from_millis(20);
const MAX_RELEASE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_EXPIRY_INTERVAL: Duration = Duration::from_secs(15);

impl Inner {
    /// Periodically releases idle streams and deletes expired ones.
    pub(crate) async fn idle_loop(self: Arc<Self>) {
        let expiry_interval = (self.settings.idle_close / 8).clamp(MIN_INTERVAL, MAX_EXPIRY_INTERVAL);
        let interval =
            expiry_interval.min(self.settings.finished_close / 4).clamp(MIN_INTERVAL, MAX_RELEASE_INTERVAL);
        let expire = async {
            let mut absent = BTreeSet::new();
            while self.sleep_unless_stopped(expiry_interval).await {
                absent = self.load_absent(&absent).await;
                let expired = self.registry.all().into_iter().filter(|it| self.is_expired(it)).collect();
                self.expire_all(expired).await;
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
        self.env.timeout(time, self.stopped()).await.is_none()
    }

    /// Resolves when the session has ended or is stopping.
    pub(crate) async fn stopped(&self) {
        let mut ended = self.ended.subscribe();
        let mut stopping = self.stopping.subscribe();
        tokio::select! {
            biased;
            _ = ended.wait_for(|ended| *ended) => {}
            _ = stopping.wait_for(|stopping| *stopping) => {}
        }
    }

    async fn release_selected(self: &Arc<Self>, select: impl Fn() -> Vec<Arc<OpenStream>>) {
        if select().is_empty() {
            return;
        }
        if let Err(error) = self.barrier().await {
            tracing::debug!(%error, "cannot release idle streams: read barrier failed");
            return;
        }
        // Select again, because requests may have arrived during the barrier.
        add(&self.counters.idle_closes, self.release_all(select()).await as u64);
    }

    /// The streams past their idle timeout.
    fn timed_out(&self) -> Vec<Arc<OpenStream>> {
        let now = self.env.clock.monotonic();
        let mut ids = BTreeSet::new();
        self.registry.for_each(|stream| {
            if stream.usage.is_idle_for(self.idle_timeout(stream), now) {
                ids.insert(stream.id);
            }
        });
        ids.into_iter().filter_map(|id| self.registry.get(id)).filter(|it| !self.is_expired(it)).collect()
    }

    fn idle_timeout(&self, stream: &OpenStream) -> Duration {
        // Before the regular commit, a release would cost a write to the store.
        if stream.published().committed_eof {
            self.settings.finished_close
        } else if stream.usage.is_unused() {
            self.settings.idle_close.min(UNUSED_TIMEOUT)
        } else {
            self.settings.idle_close
        }
    }

    /// The streams to release for a node that is low on memory. It asks again if they are not enough.
    fn dispensable(&self) -> Vec<Arc<OpenStream>> {
        let mut oldest = self.least_recently_used(self.registry.len().div_ceil(4));
        let now = self.env.clock.monotonic();
        oldest.retain(|stream| stream.usage.is_idle_for(PRESSURE_TIMEOUT, now) && !self.is_expired(stream));
        oldest
    }

    /// Loads owned streams that are not in memory, so that they are released or expire like the others. This
    /// happens when an `Open` was abandoned or a checkpoint read failed. Streams not already `absent` in the
    /// previous round may still be opening and are skipped.
    async fn load_absent(self: &Arc<Self>, absent: &BTreeSet<StreamId>) -> BTreeSet<StreamId> {
        let view = self.log.view();
        let deadline = self.deadline();
        let now: BTreeSet<_> =
            view.open_in(self.session).filter(|id| self.registry.get(*id).is_none()).collect();
        for id in now.intersection(absent) {
            if let Err(error) = self.open_once(*id, deadline).await {
                tracing::debug!(stream = %id, %error, "failed to load an owned stream; will retry");
                if self.remaining(deadline).is_zero() {
                    break;
                }
            }
        }
        now
    }
}
