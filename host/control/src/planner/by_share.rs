//! Rebalancing under the default policy, where shares are proportional to slots.

use super::damping::{Damping, discount};
use super::{Plan, Step, fuller, movable, projected_candidates, projected_count, without_slots};
use headwater_metadata::decision::Trigger;
use headwater_metadata::{Candidate, View, least_ratio};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn plan(view: &View, damping: Option<&Damping>) -> Plan {
    let mut nodes = projected_candidates(view);
    nodes.extend(without_slots(view).map(|id| Candidate {
        id,
        slots: 0,
        assigned: projected_count(view, id),
        labels: BTreeMap::new(),
        load: None,
    }));
    let mut plan = Plan::default();
    if damping.is_some() && is_within_tolerance(&nodes) {
        return plan;
    }
    let reason = Arc::<str>::from("the previous owner had more than its share");
    let (mut above, mut below) = (Vec::new(), Vec::new());
    for (node, share) in nodes.iter().zip(shares(&nodes)) {
        match node.assigned.checked_sub(share) {
            Some(surplus) => above.push((node.id, surplus)),
            None => below.push((node.clone(), share)),
        }
    }
    for (source, surplus) in above.into_iter().filter(|(_, surplus)| *surplus > 0) {
        let mut streams = movable(view, source);
        streams.retain(|stream| !damping.is_some_and(|it| it.holds(view, stream.id, false, &mut plan)));
        for stream in streams.into_iter().take(usize::try_from(surplus).unwrap_or(usize::MAX)) {
            below.retain(|(node, share)| node.assigned < *share);
            let wanting: Vec<Candidate> = below.iter().map(|(node, _)| node.clone()).collect();
            let Some(target) = least_ratio::choose(&wanting) else { return plan };
            below.iter_mut().filter(|(it, _)| it.id == target).for_each(|(it, _)| it.assigned += 1);
            plan.steps.push(Step::new(view, stream, source, target, Trigger::Rebalance, reason.clone()));
        }
    }
    plan
}

fn is_within_tolerance(nodes: &[Candidate]) -> bool {
    nodes.iter().all(|node| {
        if node.slots == 0 {
            return node.assigned == 0;
        }
        let relieved = Candidate { assigned: discount(node.assigned.saturating_sub(1)), ..node.clone() };
        !nodes.iter().any(|other| fuller(&relieved, other))
    })
}

/// Apportions streams by slots. Remainders go first to nodes already above their share, which avoids
/// transfers, and then by largest fraction.
fn shares(nodes: &[Candidate]) -> Vec<u64> {
    let total: u128 = nodes.iter().map(|node| u128::from(node.assigned)).sum();
    let slots: u128 = nodes.iter().map(|node| u128::from(node.slots)).sum::<u128>().max(1);
    let parts = nodes.iter().map(|node| total * u128::from(node.slots));
    let (mut shares, cut): (Vec<u64>, Vec<u128>) =
        parts.map(|part| (u64::try_from(part / slots).unwrap_or(u64::MAX), part % slots)).unzip();
    let left = total.saturating_sub(shares.iter().map(|share| u128::from(*share)).sum());
    let mut order: Vec<usize> = (0..nodes.len()).filter(|at| cut[*at] > 0).collect();
    order.sort_by_key(|at| (nodes[*at].assigned <= shares[*at], std::cmp::Reverse(cut[*at]), nodes[*at].id));
    for at in order.into_iter().take(usize::try_from(left).unwrap_or(usize::MAX)) {
        shares[at] += 1;
    }
    shares
}
