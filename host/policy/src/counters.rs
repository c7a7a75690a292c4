//! Node-local policy counters. They are never replicated.

use headwater_node_env::Histogram;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const CAUSES: usize = 9;

/// Why the native rule decided instead of the policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// The component trapped: a panic, an out-of-bounds access, a stack overflow or a failed allocation.
    Trap,
    /// The component ran out of fuel.
    Fuel,
    /// The component left the choice to the native rule.
    NoAnswer,
    /// Placement chose a node that is not a candidate.
    NotACandidate,
    /// Routing chose an unknown node or the routing node itself, or a group is not a prefix of its stream.
    Nonsense,
    /// The component does not compile or lacks a required export.
    Broken,
    /// The policy exceeded its average time budget.
    Slow,
    /// The policy is suspended after repeated faults, and only probed.
    Suspended,
    /// The host had no memory for an instance. The policy is not at fault.
    Host,
}

impl Cause {
    /// Every cause.
    pub const ALL: [Cause; CAUSES] = [
        Cause::Trap,
        Cause::Fuel,
        Cause::NoAnswer,
        Cause::NotACandidate,
        Cause::Nonsense,
        Cause::Broken,
        Cause::Slow,
        Cause::Suspended,
        Cause::Host,
    ];

    /// The cause as a metric label.
    pub fn as_str(self) -> &'static str {
        match self {
            Cause::Trap => "trap",
            Cause::Fuel => "fuel",
            Cause::NoAnswer => "no-answer",
            Cause::NotACandidate => "not-a-candidate",
            Cause::Nonsense => "nonsense",
            Cause::Broken => "broken",
            Cause::Slow => "slow",
            Cause::Suspended => "suspended",
            Cause::Host => "host",
        }
    }
}

/// A snapshot of the counters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Placement calls to a policy.
    pub placements: u64,
    /// Placements that fell back, by cause in the order of [`Cause::ALL`].
    pub placement_fallbacks: [u64; CAUSES],
    /// Routing calls to a policy.
    pub routes: u64,
    /// Total time spent in routing calls, in nanoseconds.
    pub route_nanos: u64,
    /// Routes that fell back, by cause in the order of [`Cause::ALL`].
    pub route_fallbacks: [u64; CAUSES],
    /// Instances created for routing.
    pub routing_instances: u64,
    /// Routing instances discarded after a trap.
    pub routing_discarded: u64,
    /// Components compiled.
    pub compiled: u64,
    /// Components loaded from the compilation cache.
    pub code_found: u64,
    /// Times that placement waited for the host: for a component to arrive, or for a free instance.
    pub waits: u64,
}

impl Counts {
    /// The total number of fallbacks.
    pub fn fallbacks(&self) -> u64 {
        self.placement_fallbacks.iter().chain(&self.route_fallbacks).sum()
    }

    /// Placements that fell back for this cause.
    pub fn placement_fallback(&self, cause: Cause) -> u64 {
        self.placement_fallbacks[cause as usize]
    }

    /// Routes that fell back for this cause.
    pub fn route_fallback(&self, cause: Cause) -> u64 {
        self.route_fallbacks[cause as usize]
    }
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub placements: AtomicU64,
    pub placement_latency: Histogram,
    pub placement_fallbacks: [AtomicU64; CAUSES],
    pub routes: AtomicU64,
    pub rejections: AtomicU64,
    pub route_latency: Histogram,
    pub route_fallbacks: [AtomicU64; CAUSES],
    pub routing_instances: AtomicU64,
    pub routing_discarded: AtomicU64,
    pub compiled: AtomicU64,
    pub code_found: AtomicU64,
    pub waits: AtomicU64,
}

impl Counters {
    /// Increments the counter and returns its new value.
    pub(crate) fn placement_fell_back(&self, cause: Cause) -> u64 {
        self.placement_fallbacks[cause as usize].fetch_add(1, Relaxed) + 1
    }

    /// Increments the counter and returns its new value.
    pub(crate) fn route_fell_back(&self, cause: Cause) -> u64 {
        self.route_fallbacks[cause as usize].fetch_add(1, Relaxed) + 1
    }

    pub(crate) fn snapshot(&self) -> Counts {
        let read = |all: &[AtomicU64; CAUSES]| std::array::from_fn(|i| all[i].load(Relaxed));
        Counts {
            placements: self.placements.load(Relaxed),
            placement_fallbacks: read(&self.placement_fallbacks),
            routes: self.routes.load(Relaxed),
            route_nanos: self.route_latency.snapshot().sum.as_nanos().try_into().unwrap_or(u64::MAX),
            route_fallbacks: read(&self.route_fallbacks),
            routing_instances: self.routing_instances.load(Relaxed),
            routing_discarded: self.routing_discarded.load(Relaxed),
            compiled: self.compiled.load(Relaxed),
            code_found: self.code_found.load(Relaxed),
            waits: self.waits.load(Relaxed),
        }
    }
}
