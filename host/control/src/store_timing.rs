//! Times small test writes, so that the leader can compare the nodes' access to the store.
//!
//! Real writes differ in size, so they only start the tests. A healthy cluster makes none.

use crate::Controller;
use futures_util::future::join_all;
use headwater_metadata::version::V17;
use headwater_node_stream::Streams;
use headwater_raft::internal::{StoreSample, report_store, wants_store_samples};
use headwater_store::internal::{time_write, wal_started};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);
/// How often the report is updated during a test.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// Tests continue this long after the last sign of trouble, which may come back.
const LINGER: Duration = Duration::from_secs(10);
/// After a failed test, this many must succeed before others are compared with this node. Otherwise errors that
/// reach all nodes in turn would be blamed on whichever has just had several.
const STEADY_TESTS: u32 = 6;

/// Runs until cancelled.
pub async fn run(controller: Arc<Controller>, streams: Streams) {
    let Controller { env, metadata, stores, .. } = &*controller;
    let retries = || stores.all().map(|store| store.counters().snapshot().retries).sum::<u64>();
    let (mut until, mut tests) = (Duration::ZERO, Tests::default());
    loop {
        let (started, retried) = (wal_started(streams.wal()), retries());
        env.clock.sleep(INTERVAL).await;
        let is_troubled = streams.wal().durable() < started || retries() > retried || tests.sample.is_slow();
        if (is_troubled || wants_store_samples(metadata)) && metadata.view().version() >= V17 {
            until = env.clock.monotonic() + LINGER;
        }
        if env.clock.monotonic() < until {
            tests.run(&controller).await;
        } else {
            tests = Tests::default();
            report_store(metadata, None);
        }
    }
}

#[derive(Default)]
struct Tests {
    sample: StoreSample,
    /// The start of the first test since the last success.
    waiting_since: Option<Duration>,
    /// The successes that are still needed after the last failure.
    successes_needed: u32,
}

impl Tests {
    /// Writes to each store once. The slower one counts.
    async fn run(&mut self, Controller { env, metadata, stores, .. }: &Controller) {
        let since = *self.waiting_since.get_or_insert(env.clock.monotonic());
        let mut writes = pin!(join_all(stores.all().map(time_write).collect::<Vec<_>>()));
        loop {
            let results = env.timeout(UPDATE_INTERVAL, writes.as_mut()).await;
            self.sample.stalled = env.clock.monotonic().saturating_sub(since);
            if let Some(latencies) = results.as_ref().filter(|results| results.iter().all(Option::is_some)) {
                let latency = latencies.iter().flatten().max().copied();
                (self.sample, self.waiting_since) = (StoreSample { latency, stalled: Duration::ZERO }, None);
                self.successes_needed = self.successes_needed.saturating_sub(1);
            } else if results.is_some() {
                self.successes_needed = STEADY_TESTS;
            }
            // The leader compares only with nodes that report a latency.
            let latency = self.sample.latency.filter(|_| self.successes_needed == 0 || self.sample.is_slow());
            report_store(metadata, Some(StoreSample { latency, ..self.sample }));
            if results.is_some() {
                return;
            }
        }
    }
}
