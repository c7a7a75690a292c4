//! Tells the leader, with the heartbeats, what this node sees of the shared store.
//!
//! Looks at what the node does anyway: requests that had to be repeated while the write-ahead log stands
//! still mean that the store fails. A node that had nothing to put knows nothing; it tries the store when
//! the leader asks, because another node's fails, and when it repeats requests itself: one object that
//! cannot be read is no reason to take its streams from it.

use crate::Controller;
use headwater_metadata::WalSeq;
use headwater_node_stream::Streams;
use headwater_raft::StoreSeen;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);
/// So many looks without a repeated request, and the store counts as working again.
const QUIET: u32 = 10;
/// For so many looks it counts that something was stored: for less than `STORE_FAILS`, also while the node tries the
/// store and hears nothing, when a look takes twice as long.
const FRESH: u32 = 10;

/// Watches for ever.
pub async fn watch_store(controller: Arc<Controller>, streams: Streams) {
    let (mut health, lease) = (Health::default(), controller.metadata.lease());
    loop {
        controller.env.clock.sleep(INTERVAL).await;
        let retries = controller.store.counters().snapshot().retries;
        let before = health.seen;
        let seen = health.look(retries, streams.wal().durable());
        if (seen == StoreSeen::Fails) != (before == StoreSeen::Fails) {
            let works = seen != StoreSeen::Fails;
            tracing::warn!(works, "the shared store {}", if works { "works again" } else { "fails" });
        }
        lease.store_seen(seen);
        if health.troubled > 0 || (health.fresh < FRESH / 2 && lease.shall_try_store()) {
            // What comes of it shows at the next looks.
            controller.env.timeout(INTERVAL, streams.wal().prove()).await;
        }
    }
}

#[derive(Default)]
struct Health {
    retries: u64,
    durable: Option<WalSeq>,
    seen: StoreSeen,
    /// Looks for which it still counts that a request was repeated.
    troubled: u32,
    /// Looks for which it still counts that something was stored.
    fresh: u32,
}

impl Health {
    /// Takes in what was counted so far.
    fn look(&mut self, retries: u64, durable: WalSeq) -> StoreSeen {
        let stored = self.durable.is_some_and(|before| durable > before);
        let repeated = retries > self.retries;
        self.troubled = if repeated { QUIET } else { self.troubled.saturating_sub(1) };
        self.fresh = if stored { FRESH } else { self.fresh.saturating_sub(1) };
        let failed = self.seen == StoreSeen::Fails;
        self.seen = match () {
            () if !stored && (repeated || (failed && self.troubled > 0)) => StoreSeen::Fails,
            () if self.fresh > 0 => StoreSeen::Works,
            () => StoreSeen::Nothing,
        };
        (self.retries, self.durable) = (retries, Some(durable));
        self.seen
    }
}

#[cfg(test)]
mod tests {
    use super::StoreSeen::*;
    use super::*;
    use headwater_raft::STORE_FAILS;

    #[test]
    fn a_store_fails_while_requests_are_repeated_and_the_log_stands_still() {
        let mut health = Health::default();
        let mut look = |retries, durable| health.look(retries, WalSeq(durable));
        assert_eq!(look(0, 0), Nothing);
        assert_eq!(look(1, 5), Works, "the log moves on");
        assert_eq!(look(2, 5), Fails);
        assert_eq!(look(2, 5), Fails, "one look without a repeat says nothing");
        assert_eq!(look(3, 6), Works, "something was stored");
        assert_eq!(look(4, 6), Fails);
        for _ in 1..QUIET {
            assert_eq!(look(4, 6), Fails);
        }
        assert_ne!(look(4, 6), Fails, "nothing was asked of it for a while");
        for _ in 0..FRESH {
            look(4, 6);
        }
        assert_eq!(look(4, 6), Nothing, "what was stored long ago says nothing of now");
    }

    #[test]
    fn what_was_stored_before_an_outage_is_forgotten_when_others_are_judged_by_it() {
        let mut health = Health::default();
        health.look(0, WalSeq(0));
        assert_eq!(health.look(0, WalSeq(1)), Works);
        let mut looks = 1;
        while health.look(0, WalSeq(1)) == Works {
            looks += 1;
        }
        assert!(INTERVAL * 2 * looks <= STORE_FAILS, "{looks} looks");
    }
}
