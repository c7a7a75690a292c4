//! The placement rule: the busiest node that has room, or else the least full one.
//!
//! Preferring the busiest node makes streams gather without a fixed order of nodes. So they stay together when a
//! failed node returns.

use crate::limits::Limits;
use headwater_policy_sdk::v3::{Candidate, Load, Rates, Subject, Trigger, Verdict};
use std::cmp::Ordering;

/// The least appends per second to expect of a new stream. An idle cluster's average would let a whole burst onto
/// one node.
const MIN_NEW_STREAM_APPENDS: f64 = 10.0;

/// A candidate with its expected load and its limits.
struct Node<'a> {
    candidate: &'a Candidate,
    appends: f64,
    max_appends: u64,
    max_streams: u64,
}

impl<'a> Node<'a> {
    /// A report is seconds old, so each stream that was placed since then counts as `stream_appends`.
    fn new(candidate: &'a Candidate, limits: Limits, stream_appends: f64) -> Self {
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

    fn verdict(&self, reason: &str) -> Verdict {
        let Self { candidate, max_appends, max_streams, .. } = self;
        let appends = self.appends as u64;
        let streams = candidate.assigned;
        let reason =
            format!("{reason}: {appends} of {max_appends} appends/s, {streams} of {max_streams} streams");
        Verdict::node(candidate.id, reason)
    }
}

/// Chooses a stream's node. It never refuses.
pub fn place(subject: &Subject, candidates: &[Candidate], limits: Limits) -> Verdict {
    let stream_appends = expected_appends(subject.trigger, candidates);
    let nodes: Vec<_> = candidates
        .iter()
        .filter(|candidate| candidate.slots > 0)
        .map(|candidate| Node::new(candidate, limits, stream_appends))
        .collect();

    if subject.trigger == Trigger::Rebalance
        && let Some(owner) = nodes.iter().find(|node| Some(node.candidate.id) == subject.previous)
    {
        return Verdict::node(owner.candidate.id, "an open stream stays on its node");
    }

    let with_room = nodes.iter().filter(|node| node.fullness() < 1.0);
    if let Some(node) = with_room.min_by(|a, b| busiest_first(a, b)) {
        return node.verdict("the busiest node with room");
    }

    match nodes.iter().min_by(|a, b| a.fullness().total_cmp(&b.fullness())) {
        Some(node) => node.verdict("all nodes are full, and this one least"),
        None => Verdict::no_preference("no node has slots"),
    }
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
fn expected_appends(trigger: Trigger, candidates: &[Candidate]) -> f64 {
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
