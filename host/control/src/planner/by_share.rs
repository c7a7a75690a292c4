//! Rebalancing under the default policy, where shares are proportional to slots.

use super::damping::{Damping, discount};
use super::spread::{Queue, Tenants};
use super::{Plan, Step, fuller, movable, projected_candidates, projected_count, without_slots};
use headwater_node_metadata::decision::{Decision, Trigger};
use headwater_node_metadata::{Candidate, Stream, View};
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
    let shares = shares(&nodes);
    if nodes.iter().zip(&shares).all(|(node, share)| node.assigned <= *share) {
        return plan;
    }

    let needs: Vec<u64> =
        nodes.iter().zip(&shares).map(|(it, share)| share.saturating_sub(it.assigned)).collect();
    let mut tenants = Tenants::default();
    let mut sources = Vec::new();
    for (at, node) in nodes.iter().enumerate() {
        let mut streams = movable(view, node.id);
        let coming = view.coming(node.id).filter_map(|id| view.stream(id));
        streams.iter().copied().chain(coming).for_each(|stream| tenants.add(&stream.name, node.id, 1));
        if node.assigned > shares[at] {
            streams.retain(|stream| !damping.is_some_and(|it| it.holds(view, stream.id, false, &mut plan)));
            let mut queue = Queue::default();
            streams.iter().copied().enumerate().for_each(|(item, stream)| queue.push(&stream.name, item));
            sources.push(Source { at, streams, queue, given: vec![0; nodes.len()] });
        }
    }

    let reason = "the previous owner had more than its share".into();
    let decision = Decision { node: None, by: view.active_policy().policy, failed: false, reason };
    // Sources take turns, so that none uses up a target's room for a tenant.
    while let Some(source) =
        sources.iter_mut().reduce(|a, b| if fuller(&nodes[b.at], &nodes[a.at]) { b } else { a })
    {
        // Each source supplies all targets in proportion, because a tenant may have no other source.
        let wanting = (0..nodes.len()).filter(|at| nodes[*at].assigned < shares[*at]);
        let supplied = |at: usize, other: usize| (source.given[at] + 1) * needs[other];
        let Some(to) = wanting.min_by(|a, b| supplied(*a, *b).cmp(&supplied(*b, *a))) else { break };

        let from = source.at;
        let item = source.queue.pop(&tenants, &nodes[from], &nodes[to]);
        if let Some(stream) = item.map(|item| source.streams[item]) {
            source.given[to] += 1;
            nodes[from].assigned -= 1;
            nodes[to].assigned += 1;
            let from = nodes[from].id;
            let to = nodes[to].id;
            tenants.transfer(&stream.name, from, to);
            plan.steps.push(Step::new(view, stream, from, to, Trigger::Rebalance, &decision, None));
        }

        if item.is_none() || nodes[from].assigned == shares[from] {
            sources.retain(|it| it.at != from);
        }
    }
    plan
}

/// A node above its share.
struct Source<'a> {
    /// Its position in the list of nodes.
    at: usize,
    streams: Vec<&'a Arc<Stream>>,
    queue: Queue<'a>,
    /// The number of streams that it gives to each node.
    given: Vec<u64>,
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
