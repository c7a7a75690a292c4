//! Keeps the number of open streams within its limit, by releasing the least recently used ones.

use crate::Inner;
use crate::api::StreamError;
use crate::open::{OpenStream, Phase};
use crate::registry::{OpenSlot, Registry};
use headwater_node_env::add;
use std::sync::Arc;
use std::time::Duration;

/// Delay per open stream after a scan that found nothing to evict, about ten times the cost of the scan.
const SCAN_DELAY_PER_STREAM: Duration = Duration::from_micros(10);
/// How long one eviction may block further scans.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes room for the streams that a session opens.
#[derive(Default)]
pub(crate) struct Evictor {
    /// Earliest monotonic time for the next scan. Locked during a scan.
    next_scan: tokio::sync::Mutex<Duration>,
}

impl Evictor {
    /// Reserves capacity for one more open stream, evicting idle ones if necessary.
    pub(crate) async fn reserve_slot(
        &self,
        inner: &Arc<Inner>,
        deadline: Duration,
    ) -> Result<OpenSlot, StreamError> {
        loop {
            if let Some(slot) = inner.registry.try_reserve(inner.settings.max_open) {
                return Ok(slot);
            }

            // A scan visits every open stream, and concurrent scans would pick the same victims.
            if let Ok(mut next_scan) = self.next_scan.try_lock()
                && inner.env.clock.monotonic() >= *next_scan
            {
                if evict_idle(inner).await? > 0 {
                    continue;
                }
                let open = u32::try_from(inner.registry.len()).unwrap_or(u32::MAX);
                *next_scan = inner.env.clock.monotonic() + SCAN_DELAY_PER_STREAM * open;
            }

            if inner.remaining(deadline).is_zero() {
                return Err(StreamError::unavailable("too many streams are open and in use"));
            }
            inner.env.clock.sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Releases some idle streams and returns how many, or 0 on timeout.
async fn evict_idle(inner: &Arc<Inner>) -> Result<usize, StreamError> {
    // Evict in batches to amortize the scan.
    let batch_size = 1 + inner.settings.max_open / 64;
    if least_recently_used(&inner.registry, batch_size).is_empty() {
        return Ok(0);
    }
    inner.barrier().await?;

    // Rescan, because requests may have arrived during the barrier.
    let streams = least_recently_used(&inner.registry, batch_size);
    let owner = inner.clone();
    let releasing = tokio::spawn(async move {
        let released = owner.release_all(streams).await;
        add(&owner.counters.room_closes, released as u64);
        released
    });
    Ok(inner.env.timeout(EVICTION_TIMEOUT, releasing).await.and_then(Result::ok).unwrap_or(0))
}

/// Returns the least recently used idle streams that are still serving.
pub(super) fn least_recently_used(registry: &Registry, batch_size: usize) -> Vec<Arc<OpenStream>> {
    let mut idle: Vec<_> =
        registry.all().into_iter().filter_map(|s| Some((s.usage.idle_since()?, s))).collect();
    idle.retain(|(_, stream)| stream.published().phase == Phase::Serving);
    idle.sort_by_key(|(since, stream)| (*since, stream.id));
    idle.into_iter().take(batch_size).map(|(_, stream)| stream).collect()
}
