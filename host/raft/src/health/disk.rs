//! Watches the write that is in flight on this node's data disk. A stalled write has no latency until it ends.

use super::limits::DISK_STALL;
use crate::Metadata;
use crate::core::Core;
use crate::log_store::Activity;
use std::time::Duration;

/// An idle log is flushed this often, so that a stall is known before the next stream is placed.
const TEST_INTERVAL: Duration = Duration::from_secs(2);
/// A shorter stall is only logged once it has ended.
const REPORTED_STALL: Duration = Duration::from_secs(2);

/// How long the current write has been in flight.
fn in_flight(core: &Core) -> Duration {
    match core.log.activity() {
        Activity::WritingSince(start) => core.env.clock.monotonic().saturating_sub(start),
        Activity::IdleSince(_) => Duration::ZERO,
    }
}

/// Whether to report a stall to the peers.
pub(super) fn is_stalled(core: &Core) -> bool {
    in_flight(core) >= DISK_STALL
}

/// How long a write to the data directory has been stalled, if an operator should know.
pub fn disk_stall(metadata: &Metadata) -> Option<Duration> {
    Some(in_flight(&metadata.core)).filter(|stall| *stall >= REPORTED_STALL)
}

#[derive(Default)]
pub(super) struct DiskWatch {
    has_warned: bool,
    next_test: Duration,
}

impl DiskWatch {
    pub(crate) fn step(&mut self, core: &Core) {
        let is_stalled = in_flight(core) >= REPORTED_STALL;
        if is_stalled && !self.has_warned {
            tracing::warn!("a write to the data directory is stalled; check the disk of --data");
        }
        self.has_warned = is_stalled;

        let now = core.env.clock.monotonic();
        let is_idle =
            matches!(core.log.activity(), Activity::IdleSince(since) if now >= since + TEST_INTERVAL);
        if is_idle && now >= self.next_test {
            self.next_test = now + TEST_INTERVAL;
            // Fewer than three nodes set none aside.
            if core.settings.set_aside && core.published.view().sessions().count() >= 3 {
                core.log.test_disk();
            }
        }
    }
}
