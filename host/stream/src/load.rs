//! Samples append rates, in total and per stream.
//!
//! The control loop reports totals to the metadata log. Per-stream rates stay local until a rebalance
//! requests them.

use crate::Streams;
use crate::traffic::Interval;
use headwater_node_metadata::{Load, StreamId};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::time::Duration;

/// Number of busiest streams to track.
const MAX_TRACKED: usize = 1000;

/// The append rate of one stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamLoad {
    /// Appends per second.
    pub appends: u64,
    /// Bytes per second.
    pub bytes: u64,
}

impl StreamLoad {
    /// The sort key. One append costs about as much as 4 KiB.
    pub fn cost(self) -> u64 {
        self.appends.saturating_add(self.bytes / 4096)
    }
}

/// The previous sample.
#[derive(Default)]
pub(crate) struct LoadSample {
    pub at: Duration,
    appends: u64,
    bytes: u64,
    busiest: Vec<(StreamId, StreamLoad)>,
}

impl Streams {
    /// Takes a sample and returns the rates since the previous one.
    pub fn measure(&self) -> Load {
        let inner = &self.inner;
        let mut last = inner.load_sample.lock();
        let now = inner.env.clock.monotonic();
        let counted = inner.counters.snapshot();
        let elapsed = now.saturating_sub(last.at);
        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).max(1);
        let per_second = |count: u64| count.saturating_mul(1000) / millis;

        let mut busiest = Vec::new();
        if inner.settings.traffic_stats {
            let interval = Interval::new(elapsed);
            inner.registry.traffic.sample(interval);
            inner.reads.sample(interval);
            inner.registry.for_each(|stream| {
                let counts = stream.usage.meter.lock().sample(stream.usage.totals(), interval);
                let load =
                    StreamLoad { appends: per_second(counts.appends), bytes: per_second(counts.bytes) };
                if load.cost() > 0 {
                    busiest.push((stream.id, load));
                }
            });
        }

        let rank = |(id, load): &(StreamId, StreamLoad)| (Reverse(load.cost()), *id);
        if busiest.len() > MAX_TRACKED {
            busiest.select_nth_unstable_by_key(MAX_TRACKED, rank);
            busiest = busiest[..MAX_TRACKED].to_vec();
        }
        busiest.sort_unstable_by_key(rank);

        let load = Load {
            appends: per_second(counted.appends.saturating_sub(last.appends)),
            bytes: per_second(counted.append_bytes.saturating_sub(last.bytes)),
            open: inner.registry.len() as u64,
            memory: 0,
        };
        *last = LoadSample { at: now, appends: counted.appends, bytes: counted.append_bytes, busiest };
        load
    }

    /// The time until the next multiple of `interval` in cluster time that is at least half of it away. Nodes
    /// that sample together give a request the same weight, so that their rates can be subtracted.
    pub fn until_next_sample(&self, interval: Duration) -> Duration {
        let late = Duration::from_millis((u128::from(self.inner.wall_ms()) % interval.as_millis()) as u64);
        if late > interval / 2 { interval * 2 - late } else { interval - late }
    }

    /// The busiest streams of the last sample, in descending order.
    pub fn busiest(&self) -> Vec<(StreamId, StreamLoad)> {
        self.inner.load_sample.lock().busiest.clone()
    }
}
