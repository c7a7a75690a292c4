//! Keeps streams on as few nodes as their load allows, because on a bucket each busy node pays for its own WAL.
//!
//! A policy that calls [`choose`] needs [`with_load`](super::Description::with_load).
//!
//! Preferring the busiest node makes streams gather without a fixed order of nodes. So they stay together when a
//! failed node returns.

use super::{Candidate, Load, NodeId, Rates, Subject, Trigger};
use std::cmp::Ordering;
use std::ops::RangeInclusive;

/// The least appends per second to expect of a new stream. An idle cluster's average would let a whole burst onto
/// one node.
const MIN_NEW_STREAM_APPENDS: f64 = 10.0;

/// The load per slot at which a node is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// Appends per second. The default is 5,000, about half of what two cores serve if each stream has a live reader.
    pub appends: u32,
    /// Placed or open streams. The default is 1,000, so that a node of 128 MiB has room for a reader of each.
    pub streams: u32,
}

impl Limits {
    /// The values that a configuration may give either limit.
    pub const RANGE: RangeInclusive<u32> = 1..=1_000_000_000;
}

impl Default for Limits {
    fn default() -> Self {
        Self { appends: 5000, streams: 1000 }
    }
}

/// A candidate with its expected load and its limits.
struct Node<'a> {
    candidate: &'a Candidate,
    appends: f64,
    max_appends: u64,
    max_streams: u64,
}

impl<'a> Node<'a> {
    /// A report is seconds old, so each stream that was placed since then counts as `stream_appends`.
    fn new(candidate: &'a Candidate, limits: &Limits, stream_appends: f64) -> Self {
        let reported = candidate.load.map_or(0.0, weighted_appends);
        let unreported_streams = candidate.load.map_or(candidate.assigned, |load| load.placed_since);
        let slots = u64::from(candidate.slots);

        Self {
            candidate,
            appends: reported + unreported_streams as f64 * stream_appends,
            max_appends: u64::from(limits.appends) * slots,
            max_streams: u64::from(limits.streams) * slots,
        }
    }

    /// The used fraction of the nearer limit. The node is full at 1.
    fn fullness(&self) -> f64 {
        let by_appends = self.appends / self.max_appends as f64;
        let by_streams = self.candidate.assigned as f64 / self.max_streams as f64;
        by_appends.max(by_streams)
    }

    fn chosen(&self, reason: &str) -> (NodeId, String) {
        let Self { candidate, max_appends, max_streams, .. } = self;
        let appends = self.appends as u64;
        let streams = candidate.assigned;
        let reason =
            format!("{reason}: {appends} of {max_appends} appends/s, {streams} of {max_streams} streams");
        (candidate.id, reason)
    }
}

/// Chooses the busiest node that has room, or else the least full one, and gives the reason. Returns `None` if none
/// of the `candidates` has slots.
pub fn choose(subject: &Subject, candidates: &[&Candidate], limits: &Limits) -> Option<(NodeId, String)> {
    let stream_appends = expected_appends(subject.trigger, candidates);
    let nodes: Vec<_> = candidates
        .iter()
        .filter(|candidate| candidate.slots > 0)
        .map(|candidate| Node::new(candidate, limits, stream_appends))
        .collect();

    if subject.trigger == Trigger::Rebalance
        && let Some(owner) = nodes.iter().find(|node| Some(node.candidate.id) == subject.previous)
    {
        return Some((owner.candidate.id, "an open stream stays on its node".into()));
    }

    let with_room = nodes.iter().filter(|node| node.fullness() < 1.0);
    if let Some(node) = with_room.min_by(|a, b| busiest_first(a, b)) {
        return Some(node.chosen("the busiest node with room"));
    }

    let least_full = nodes.iter().min_by(|a, b| a.fullness().total_cmp(&b.fullness()))?;
    Some(least_full.chosen("all nodes are full, and this one least"))
}

/// Appends come before streams, because idle streams cause no writes to the store.
fn busiest_first(a: &Node<'_>, b: &Node<'_>) -> Ordering {
    b.appends
        .total_cmp(&a.appends)
        .then(b.candidate.assigned.cmp(&a.candidate.assigned))
        .then(b.candidate.slots.cmp(&a.candidate.slots))
        .then(a.candidate.id.cmp(&b.candidate.id))
}

/// The appends per second to expect of a stream that no report includes yet.
fn expected_appends(trigger: Trigger, candidates: &[&Candidate]) -> f64 {
    let mut appends = 0.0;
    let mut streams = 0.0;
    for load in candidates.iter().filter_map(|candidate| candidate.load) {
        appends += weighted_appends(load);
        streams += load.open as f64;
    }
    let average = appends / f64::max(streams, 1.0);

    match trigger {
        Trigger::FirstUse | Trigger::Revival => average.max(MIN_NEW_STREAM_APPENDS),
        // These streams have shared a node so far. Overestimating them would spread long-lived ones for good.
        Trigger::Failover | Trigger::Drain | Trigger::Shutdown | Trigger::Rebalance | Trigger::Check => {
            average
        }
    }
}

/// Appends per second, where bytes count as the host weighs them.
fn weighted_appends(load: Load) -> f64 {
    Rates { appends: load.appends as f64, bytes: load.bytes as f64, readers: 0.0 }.cost()
}
