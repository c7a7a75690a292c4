//! Keeps automatic rebalancing from moving streams too often or for too little gain.

use super::{Plan, Settling};
use headwater_node_metadata::decision::Trigger;
use headwater_node_metadata::{StreamId, View};
use std::collections::BTreeSet;
use std::time::Duration;

/// A node may exceed the others by one stream in this many.
const TOLERANCE: u64 = 20;
/// Each return to an earlier owner multiplies a stream's cool-down by this.
const BACKOFF: u32 = 4;
/// Returns after which a stream is reported. A single one is normal when an operator reverts a change.
const UNSTABLE_RETURNS: u32 = 2;

/// Understates the owner's stream count, so that ties and small differences move nothing.
pub(super) fn discount(assigned: u64) -> u64 {
    assigned - assigned.div_ceil(TOLERANCE)
}

/// The same for groups, which are too few to round up.
pub(super) fn discount_groups(groups: u64) -> u64 {
    groups - groups / TOLERANCE
}

/// Cool-downs come from the replicated history, so they survive a change of leader.
#[derive(Default)]
pub(crate) struct Damping {
    pub now_ms: u64,
    /// Streams that this leader moved within the cool-down. The bounded history may have dropped them.
    pub recent: BTreeSet<StreamId>,
    /// What the last plan would have moved.
    pub settling: BTreeSet<Settling>,
}

impl Damping {
    /// Whether the stream must stay for now. If so, counts it in `plan`.
    pub(super) fn holds(&self, view: &View, stream: StreamId, violates: bool, plan: &mut Plan) -> bool {
        let changed = view.stream(stream).map_or(0, |stream| view.constraints_index_of(stream));
        let returns = returns(view, stream, changed);
        let cooldown = view.auto_rebalance().cooldown.saturating_mul(BACKOFF.saturating_pow(returns));
        let cooling = view.history(stream).last().is_some_and(|last| {
            let newly_forbidden = violates && last.index < changed;
            // The absolute difference keeps a clock that was far ahead from pinning the stream.
            let age = Duration::from_millis(self.now_ms.abs_diff(last.at_ms));
            let voluntary = matches!(last.trigger, Trigger::Rebalance | Trigger::Manual | Trigger::Forced);
            voluntary && !newly_forbidden && age < cooldown
        });
        if cooling && returns >= UNSTABLE_RETURNS {
            let seconds = cooldown.as_secs();
            let reason =
                format!("it returned to an earlier owner {returns} times, so its cool-down is {seconds}s");
            plan.unstable.push(stream, &reason);
        }
        let held = cooling || self.recent.contains(&stream);
        plan.cooling_down += u64::from(held);
        held
    }
}

/// How often consecutive rebalances after the log index `changed` moved a stream to a node that it had left.
fn returns(view: &View, stream: StreamId, changed: u64) -> u32 {
    let mut left = Vec::new();
    let mut returns = 0;
    for event in view.history(stream) {
        if event.trigger == Trigger::Rebalance && event.index > changed {
            returns += u32::from(left.contains(&event.decision.node));
            left.push(event.from);
        } else {
            left.clear();
            returns = 0;
        }
    }
    returns
}
