//! The times after which a node is doubtful, unfit or evicted, and how they must relate.

use crate::liveness::STORE_FAILS;
use std::time::Duration;

/// How long a fault lasts until the node gets each grade.
#[derive(Clone, Copy)]
pub(super) struct GradeLimits {
    pub doubtful: Duration,
    pub unfit: Duration,
}

/// A link has an outage if no probe gets a response for this long.
pub(super) const OUTAGE: Duration = Duration::from_millis(750);
pub(super) const REPORT_LIFETIME: Duration = Duration::from_millis(1_500);
/// A node that several others cannot reach for this long is given up.
pub(super) const SILENCE: Duration = Duration::from_millis(1_500);
pub(super) const BROKEN_LINK: GradeLimits = limits(1_000, 1_500);
/// For a node that sends but cannot be reached.
pub(super) const UNREACHABLE: GradeLimits = limits(2_000, 2_000);

/// A node is never blamed for store writes that are quicker than this.
pub(super) const SLOW_STORE: Duration = Duration::from_millis(750);
/// A store fails for a node that has completed no write for this long.
pub(super) const STORE_STALL: Duration = Duration::from_secs(4);
/// A node lags if it lacks an entry this long after most nodes have applied it.
pub(super) const MAX_LAG: Duration = Duration::from_secs(5);
/// For a slow store and a lagging log.
pub(super) const SLOW_NODE: GradeLimits = limits(3_000, 6_000);
pub(super) const FAILING_STORE: GradeLimits = limits(3_000, 3_000);

/// A node's disk is stalled if one write has been in flight for this long.
pub(super) const DISK_STALL: Duration = Duration::from_secs(1);
pub(super) const STALLED_DISK: GradeLimits = limits(1_000, 6_000);

/// A node is doubtful after this many crashes, unless a process between them ran for [`STABLE_UPTIME`].
pub(super) const CRASHES_IN_A_ROW: u32 = 3;
pub(super) const STABLE_UPTIME: Duration = Duration::from_secs(300);
/// How long a process can be set aside for its predecessors. Shorter than the period after which it returns.
pub(super) const NEW_PROCESS: Duration = Duration::from_secs(10);

/// A node that is still at fault has this long to hand its streams over.
pub(super) const HANDOVER_TIMEOUT: Duration = Duration::from_secs(8);
/// A node is unfit if its faults within [`FAULT_MEMORY`] add up to this.
pub(super) const FLAPPING: Duration = Duration::from_secs(3);
pub(super) const FAULT_MEMORY: Duration = Duration::from_secs(30);
/// One fault counts for at most this.
pub(super) const MAX_WEIGHT: Duration = Duration::from_secs(2);

const fn limits(doubtful_ms: u64, unfit_ms: u64) -> GradeLimits {
    assert!(doubtful_ms <= unfit_ms);
    GradeLimits { doubtful: Duration::from_millis(doubtful_ms), unfit: Duration::from_millis(unfit_ms) }
}

const fn is_shorter(left: Duration, right: Duration) -> bool {
    left.as_millis() < right.as_millis()
}

const _: () = {
    assert!(is_shorter(OUTAGE, SILENCE), "an outage is reported before the node is given up");
    assert!(
        is_shorter(REPORT_LIFETIME, UNREACHABLE.doubtful),
        "a dead node must not pass for one that sends"
    );
    assert!(is_shorter(MAX_WEIGHT, FLAPPING), "one fault must not pass for flapping");
    assert!(is_shorter(SLOW_STORE, STORE_STALL), "a stalled write is a slow one");
    assert!(
        is_shorter(STORE_STALL.saturating_add(FAILING_STORE.unfit), STORE_FAILS),
        "a node with a failing store is set aside, if it can be, before it is evicted outright"
    );
};
