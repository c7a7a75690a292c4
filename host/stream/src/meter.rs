//! Counts the traffic of one prefix on this node, and what of it has been collected for the cluster's totals.

use headwater_node_metadata::metering::Counts;
use parking_lot::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Default)]
pub(crate) struct Meter {
    pub appended_bytes: AtomicU64,
    pub read_bytes: AtomicU64,
    pub requests: AtomicU64,
    collected: Mutex<Counts>,
}

impl Meter {
    pub(crate) fn totals(&self) -> Counts {
        Counts {
            appended_bytes: self.appended_bytes.load(Relaxed),
            read_bytes: self.read_bytes.load(Relaxed),
            requests: self.requests.load(Relaxed),
        }
    }

    /// What has been counted since the last collection.
    pub(crate) fn uncollected(&self) -> Counts {
        let collected = self.collected.lock();
        self.totals().minus(*collected)
    }

    /// Returns the uncollected counts, each of them once.
    pub(crate) fn collect(&self) -> Counts {
        let mut collected = self.collected.lock();
        let totals = self.totals();
        totals.minus(std::mem::replace(&mut *collected, totals))
    }
}
