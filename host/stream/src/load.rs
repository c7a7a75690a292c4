//! Samples append rates, in total and per stream.
//!
//! The control loop reports totals to the metadata log. Per-stream rates stay local until a rebalance
//! requests them.

use crate::Streams;
use headwater_metadata::{Load, StreamId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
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
pub struct LoadSample {
    at: Duration,
    appends: u64,
    bytes: u64,
    streams: BTreeMap<StreamId, (u64, u64)>,
    busiest: Vec<(StreamId, StreamLoad)>,
}

impl Streams {
    /// Takes a sample and returns the rates since the previous one.
    pub fn measure(&self) -> Load {
        let inner = &self.inner;
        let (now, counted) = (inner.env.clock.monotonic(), inner.counters.snapshot());
        let open = inner.registry.all();
        let mut last = inner.load_sample.lock();
        let millis = now.saturating_sub(last.at).as_millis().max(1);
        let per_second = |new: u64, old: u64| {
            u64::try_from(u128::from(new.saturating_sub(old)) * 1000 / millis).unwrap_or(u64::MAX)
        };
        let streams: BTreeMap<_, _> = open.iter().map(|it| (it.id, it.usage.totals())).collect();
        let busy = streams.iter().map(|(id, (appends, bytes))| {
            // Counters restart at zero when a stream is reopened.
            let (old_appends, old_bytes) =
                last.streams.get(id).filter(|old| old.0 <= *appends).copied().unwrap_or_default();
            (
                *id,
                StreamLoad {
                    appends: per_second(*appends, old_appends),
                    bytes: per_second(*bytes, old_bytes),
                },
            )
        });
        let mut busiest: Vec<_> = busy.filter(|(_, busy)| busy.cost() > 0).collect();
        busiest.sort_by_key(|(id, busy)| (std::cmp::Reverse(busy.cost()), *id));
        busiest.truncate(MAX_TRACKED);
        let load = Load {
            appends: per_second(counted.appends, last.appends),
            bytes: per_second(counted.append_bytes, last.bytes),
            open: open.len() as u64,
            memory: 0,
        };
        *last =
            LoadSample { at: now, appends: counted.appends, bytes: counted.append_bytes, streams, busiest };
        load
    }

    /// The busiest streams of the last sample, in descending order.
    pub fn busiest(&self) -> Vec<(StreamId, StreamLoad)> {
        self.inner.load_sample.lock().busiest.clone()
    }
}
