//! Tests this node's access to its stores, so that the leader can compare the nodes. See `docs/design/liveness.md`.
//!
//! Real writes differ in size, and an idle node has none, so they only start the tests. A healthy cluster makes none.

use crate::Controller;
use futures_util::future::join_all;
use headwater_node_metadata::WalSeq;
use headwater_node_raft::{STORE_FAILS, StoreHealth, StoreSample, report_store, wants_store_samples};
use headwater_node_store::{time_write, wal_started};
use headwater_node_stream::Streams;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);
/// How often the report is updated during a test.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// Tests continue this long after the last sign of trouble, which may come back.
const LINGER: Duration = Duration::from_secs(10);
/// After a failure, this many tests must succeed before others are compared with this node. Otherwise errors that
/// reach all nodes in turn would be blamed on whichever has just had several.
const STEADY_TESTS: u32 = 6;

/// Monitors the stores until cancelled.
pub async fn watch_store(controller: Arc<Controller>, streams: Streams) {
    let Controller { env, metadata, stores, .. } = &*controller;
    let lease = metadata.lease();
    let traffic = || Traffic {
        started: wal_started(streams.wal()),
        durable: streams.wal().durable(),
        retries: stores.all().map(|store| store.counters().snapshot().retries).sum(),
    };

    let mut before = traffic();
    let mut tests = Tests::default();
    let mut test_until = Duration::ZERO;
    let mut was_down = false;
    loop {
        env.clock.sleep(INTERVAL).await;
        let now = env.clock.monotonic();
        let after = traffic();

        let was_failing = tests.health() == StoreHealth::Fails;
        // Tests are billed, so an occasional retry starts none.
        let is_failing = after.retries > before.retries && stores.all().any(|store| store.is_failing());
        let is_troubled = after.durable < before.started || is_failing;
        if is_troubled || tests.sample.is_slow() || wants_store_samples(metadata) {
            test_until = now + LINGER;
        }

        // Another node's WAL may be failing. An idle one has to write to show whether that is so for all.
        // A single node has no other, and a WAL that grows would keep its successor from restoring.
        if lease.shall_try_store() && !metadata.is_single_node() && after.started == before.durable {
            env.timeout(UPDATE_INTERVAL, streams.wal().prove()).await;
        }

        if now < test_until {
            tests.observe_wal(before, after, now);
            tests.run(&controller).await;
        } else {
            tests = Tests::default();
            report_store(metadata, None, StoreHealth::Nothing);
        }
        before = after;

        // One failed test can be any transient error.
        let is_down = was_failing && tests.health() == StoreHealth::Fails;
        if is_down != was_down {
            let has_two = stores.separate().is_some();
            let subject = if has_two { "the shared store or the WAL store" } else { "the shared store" };
            let change = if is_down { "is failing" } else { "has recovered" };
            tracing::warn!(works = !is_down, "{subject} {change}");
        }
        was_down = is_down;
    }
}

/// The counters of real requests.
#[derive(Clone, Copy)]
struct Traffic {
    started: WalSeq,
    durable: WalSeq,
    retries: u64,
}

/// The results of consecutive tests. Times are monotonic.
#[derive(Default)]
struct Tests {
    sample: StoreSample,
    /// The start of the first test since the last success.
    waiting_since: Option<Duration>,
    /// Since when the WAL has been retrying without progress.
    wal_failing_since: Option<Duration>,
    /// The successes that are still needed after the last failure.
    successes_needed: u32,
}

impl Tests {
    /// The WAL can fail while test writes succeed, because it has its own keys or files.
    fn observe_wal(&mut self, before: Traffic, after: Traffic, now: Duration) {
        let is_stuck = after.durable == before.durable && after.durable < before.started;
        if !is_stuck {
            self.wal_failing_since = None;
        } else if after.retries > before.retries {
            self.wal_failing_since.get_or_insert(now);
        }
    }

    /// Writes to each store once. The slower one counts.
    async fn run(&mut self, Controller { env, metadata, stores, .. }: &Controller) {
        let since = *self.waiting_since.get_or_insert(env.clock.monotonic());
        let mut writes = pin!(join_all(stores.all().map(time_write).collect::<Vec<_>>()));
        loop {
            let results = env.timeout(UPDATE_INTERVAL, writes.as_mut()).await;
            let now = env.clock.monotonic();
            self.sample.stalled = now.saturating_sub(since);
            if let Some(latencies) = &results {
                self.record(latencies);
            }
            report_store(metadata, Some(self.report(now)), self.health());
            if results.is_some() {
                return;
            }
        }
    }

    /// Records a finished test. A write that failed has no latency.
    fn record(&mut self, latencies: &[Option<Duration>]) {
        let has_failed = latencies.contains(&None);
        if !has_failed {
            let latency = latencies.iter().flatten().max().copied();
            self.sample = StoreSample { latency, stalled: Duration::ZERO };
            self.waiting_since = None;
        }
        self.successes_needed = match has_failed || self.wal_failing_since.is_some() {
            true => STEADY_TESTS,
            false => self.successes_needed.saturating_sub(1),
        };
    }

    fn report(&self, now: Duration) -> StoreSample {
        // The leader compares only with nodes that report a latency.
        let latency = self.sample.latency.filter(|_| self.successes_needed == 0 || self.sample.is_slow());
        // A large WAL write may be slow for its size, so only a long failure counts.
        let wal_failure = self.wal_failing_since.map(|since| now.saturating_sub(since));
        let wal_stall = wal_failure.filter(|lasted| *lasted >= STORE_FAILS).unwrap_or_default();
        StoreSample { latency, stalled: self.sample.stalled.max(wal_stall) }
    }

    /// The summary that heartbeats carry.
    fn health(&self) -> StoreHealth {
        match self.sample.latency {
            _ if self.successes_needed == STEADY_TESTS => StoreHealth::Fails,
            Some(_) => StoreHealth::Works,
            None => StoreHealth::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Option<Duration> = Some(Duration::from_millis(5));

    #[test]
    fn a_node_is_a_reference_only_after_steady_tests() {
        let mut tests = Tests::default();
        assert_eq!(tests.health(), StoreHealth::Nothing);
        tests.record(&[QUICK, None]);
        assert_eq!(tests.health(), StoreHealth::Fails);
        for _ in 0..STEADY_TESTS {
            assert_eq!(tests.report(Duration::ZERO).latency, None);
            tests.record(&[QUICK, QUICK]);
            assert_eq!(tests.health(), StoreHealth::Works);
        }
        assert_eq!(tests.report(Duration::ZERO).latency, QUICK);
    }

    #[test]
    fn retries_without_wal_progress_are_a_failure() {
        let mut tests = Tests::default();
        let mut before = Traffic { started: WalSeq(0), durable: WalSeq(0), retries: 0 };
        let mut sample = |seconds, started, durable, retries| {
            let now = Duration::from_secs(seconds);
            let after = Traffic { started: WalSeq(started), durable: WalSeq(durable), retries };
            tests.observe_wal(std::mem::replace(&mut before, after), after, now);
            tests.record(&[QUICK]);
            (tests.health(), tests.report(now).stalled.as_secs())
        };
        assert_eq!(sample(1, 0, 0, 1), (StoreHealth::Works, 0), "a read was retried");
        assert_eq!(sample(2, 6, 5, 2), (StoreHealth::Works, 0), "the WAL advances");
        assert_eq!(sample(3, 6, 5, 2), (StoreHealth::Works, 0), "a write is slow");
        assert_eq!(sample(4, 6, 5, 3), (StoreHealth::Fails, 0));
        assert_eq!(sample(14, 6, 5, 3), (StoreHealth::Fails, 10), "a backoff is no recovery");
        assert_eq!(sample(15, 6, 6, 4), (StoreHealth::Works, 0));
    }
}
