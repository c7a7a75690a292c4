//! Keeps the nodes even, by streams or groups per slot.
//!
//! Ratios are cross-multiplied as 128-bit integers, which avoids division, overflow and NaN.

use super::{Candidate, Context, NodeId, Subject, Trigger};
use std::cmp::Ordering;

/// Chooses the node with the fewest streams per slot, or for a group that with the fewest groups, and gives the
/// reason. Returns `None` if none of `nodes` has slots.
pub fn choose(subject: &Subject, nodes: &[&Candidate], context: &Context) -> Option<(NodeId, String)> {
    let able = || nodes.iter().copied().filter(|node| node.slots > 0);
    if context.group.is_some() {
        return Some((context.fewest_groups(able())?, "fewest groups per slot".into()));
    }

    // In a rebalance the owner wins a tie, because moving the stream would gain nothing.
    let owner = subject.previous.filter(|_| subject.trigger == Trigger::Rebalance);
    let best = able().min_by(|a, b| by_ratio(a, b))?;
    let tied = able().find(|node| Some(node.id) == owner && compare_ratios(node, best).is_eq());
    Some((tied.unwrap_or(best).id, "fewest streams per slot".into()))
}

/// Orders by `assigned / slots`, then by id. A node without slots comes last.
pub fn by_ratio(a: &Candidate, b: &Candidate) -> Ordering {
    (a.slots == 0).cmp(&(b.slots == 0)).then(compare_ratios(a, b)).then(a.id.cmp(&b.id))
}

fn compare_ratios(a: &Candidate, b: &Candidate) -> Ordering {
    let left = u128::from(a.assigned) * u128::from(b.slots);
    let right = u128::from(b.assigned) * u128::from(a.slots);
    left.cmp(&right)
}

/// Returns the candidate with the fewest streams per slot. Nodes without slots are skipped.
pub fn least_ratio<'a>(candidates: impl IntoIterator<Item = &'a Candidate>) -> Option<NodeId> {
    let able = candidates.into_iter().filter(|candidate| candidate.slots > 0);
    able.min_by(|a, b| by_ratio(a, b)).map(|candidate| candidate.id)
}
