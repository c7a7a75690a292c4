//! Reports this node's view of store health to the leader through heartbeats.
//!
//! Health is inferred from normal traffic: retries without WAL progress mean that the store is failing. An
//! idle node has no evidence, so it probes when the leader asks (because another node reports failure). It
//! also probes after its own retries, so that one unreadable object does not cost it its streams.

use crate::Controller;
use headwater_metadata::WalSeq;
use headwater_node_stream::Streams;
use headwater_raft::StoreHealth;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);
/// Samples without retries after which a failure is cleared.
const RETRY_SAMPLES: u32 = 10;
/// Samples for which a successful write counts. Must span less than the leader's store failure timeout, even
/// when probe timeouts double the sample interval.
const SUCCESS_SAMPLES: u32 = 10;

/// Monitors the store until cancelled.
pub async fn watch_store(controller: Arc<Controller>, streams: Streams) {
    let (mut health, lease) = (Health::default(), controller.metadata.lease());
    let (stores, mut durable) = (&controller.stores, streams.wal().durable());
    let (store, wal_store) = (&stores.main, stores.separate());
    loop {
        controller.env.clock.sleep(INTERVAL).await;
        let retries = stores.all().map(|it| it.counters().snapshot().retries).sum();
        // A node needs both stores, so progress in a separate one counts only while the main one works.
        if wal_store.is_none() || !store.is_failing() {
            durable = streams.wal().durable();
        }
        let before = health.seen;
        let seen = health.sample(retries, durable);
        if (seen == StoreHealth::Fails) != (before == StoreHealth::Fails) {
            let works = seen != StoreHealth::Fails;
            let subject =
                if wal_store.is_some() { "the shared store or the WAL store" } else { "the shared store" };
            tracing::warn!(works, "{subject} {}", if works { "has recovered" } else { "is failing" });
        }
        lease.store_seen(seen);
        if health.retry_ttl > 0 || (health.success_ttl < SUCCESS_SAMPLES / 2 && lease.shall_try_store()) {
            // The result shows up in the following samples.
            if wal_store.is_some() {
                store.test_write().await;
            }
            controller.env.timeout(INTERVAL, streams.wal().prove()).await;
        }
    }
}

#[derive(Default)]
struct Health {
    retries: u64,
    durable: Option<WalSeq>,
    seen: StoreHealth,
    /// Samples until the last retry stops counting.
    retry_ttl: u32,
    /// Samples until the last successful write stops counting.
    success_ttl: u32,
}

impl Health {
    /// Updates the health from the current counters.
    fn sample(&mut self, retries: u64, durable: WalSeq) -> StoreHealth {
        let stored = self.durable.is_some_and(|before| durable > before);
        let retried = retries > self.retries;
        self.retry_ttl = if retried { RETRY_SAMPLES } else { self.retry_ttl.saturating_sub(1) };
        self.success_ttl = if stored { SUCCESS_SAMPLES } else { self.success_ttl.saturating_sub(1) };
        let failed = self.seen == StoreHealth::Fails;
        self.seen = match () {
            () if !stored && (retried || (failed && self.retry_ttl > 0)) => StoreHealth::Fails,
            () if self.success_ttl > 0 => StoreHealth::Works,
            () => StoreHealth::Nothing,
        };
        (self.retries, self.durable) = (retries, Some(durable));
        self.seen
    }
}

#[cfg(test)]
mod tests {
    use super::StoreHealth::*;
    use super::*;
    use headwater_raft::STORE_FAILS;

    #[test]
    fn retries_without_wal_progress_mean_store_failure() {
        let mut health = Health::default();
        let mut sample = |retries, durable| health.sample(retries, WalSeq(durable));
        assert_eq!(sample(0, 0), Nothing);
        assert_eq!(sample(1, 5), Works, "the log moves on");
        assert_eq!(sample(2, 5), Fails);
        assert_eq!(sample(2, 5), Fails, "one look without a repeat says nothing");
        assert_eq!(sample(3, 6), Works, "something was stored");
        assert_eq!(sample(4, 6), Fails);
        for _ in 1..RETRY_SAMPLES {
            assert_eq!(sample(4, 6), Fails);
        }
        assert_ne!(sample(4, 6), Fails, "it has had no recent requests");
        for _ in 0..SUCCESS_SAMPLES {
            sample(4, 6);
        }
        assert_eq!(sample(4, 6), Nothing, "old writes are not evidence");
    }

    #[test]
    fn writes_before_an_outage_are_not_evidence() {
        let mut health = Health::default();
        health.sample(0, WalSeq(0));
        assert_eq!(health.sample(0, WalSeq(1)), Works);
        let mut looks = 1;
        while health.sample(0, WalSeq(1)) == Works {
            looks += 1;
        }
        assert!(INTERVAL * 2 * looks <= STORE_FAILS, "{looks} looks");
    }
}
