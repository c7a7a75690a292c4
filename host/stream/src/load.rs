//! What the streams of a session take in: in all, and which of them are the busy ones.
//!
//! Measured between two looks. The sums go to the metadata log (`control/report.rs`), the busy streams stay
//! here and are told to whoever balances.

use super::Streams;
use headwater_metadata::{Load, StreamId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// So many busy streams are remembered.
const BUSIEST: usize = 1000;

/// What one stream takes in a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Busy {
    /// Appends.
    pub appends: u64,
    /// Their bytes.
    pub bytes: u64,
}

impl Busy {
    /// What it is sorted by: an append costs about as much as 4 KiB.
    pub fn cost(self) -> u64 {
        self.appends.saturating_add(self.bytes / 4096)
    }
}

/// The last look.
#[derive(Default)]
pub struct Measured {
    at: Duration,
    appends: u64,
    bytes: u64,
    streams: BTreeMap<StreamId, (u64, u64)>,
    busiest: Vec<(StreamId, Busy)>,
}

impl Streams {
    /// Looks, and says what came in a second since the last look.
    pub fn measure(&self) -> Load {
        let inner = &self.inner;
        let (now, counted) = (inner.env.clock.monotonic(), inner.counters.snapshot());
        let open = inner.registry.all();
        let mut last = inner.measured.lock();
        let millis = now.saturating_sub(last.at).as_millis().max(1);
        let a_second = |new: u64, old: u64| {
            u64::try_from(u128::from(new.saturating_sub(old)) * 1000 / millis).unwrap_or(u64::MAX)
        };
        let streams: BTreeMap<_, _> = open.iter().map(|it| (it.id, it.uses.work())).collect();
        let busy = streams.iter().map(|(id, (appends, bytes))| {
            // One that was closed and opened again since counts from nothing.
            let (old_appends, old_bytes) =
                last.streams.get(id).filter(|old| old.0 <= *appends).copied().unwrap_or_default();
            (*id, Busy { appends: a_second(*appends, old_appends), bytes: a_second(*bytes, old_bytes) })
        });
        let mut busiest: Vec<_> = busy.filter(|(_, busy)| busy.cost() > 0).collect();
        busiest.sort_by_key(|(id, busy)| (std::cmp::Reverse(busy.cost()), *id));
        busiest.truncate(BUSIEST);
        let load = Load {
            appends: a_second(counted.appends, last.appends),
            bytes: a_second(counted.append_bytes, last.bytes),
            open: open.len() as u64,
            memory: 0,
        };
        *last = Measured { at: now, appends: counted.appends, bytes: counted.append_bytes, streams, busiest };
        load
    }

    /// The streams that took the most at the last look, the busiest first.
    pub fn busiest(&self) -> Vec<(StreamId, Busy)> {
        self.inner.measured.lock().busiest.clone()
    }
}
