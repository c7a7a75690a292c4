//! Plans transfers from a view and a placement policy. Pure.

mod by_policy;
mod by_share;
mod damping;
#[cfg(test)]
mod tests;

pub(crate) use damping::Damping;

use crate::assignment::Move;
use headwater_metadata::decision::Trigger;
use headwater_metadata::{Candidate, Command, Digest, NodeId, Placement, Stream, StreamId, View};
use headwater_node_peer::StreamSample;
use headwater_node_stream::StreamLoad;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The result of planning a drain or rebalance.
#[derive(Debug, Default)]
pub struct Plan {
    /// The transfers, most urgent first.
    pub steps: Vec<Step>,
    /// Streams that must leave their node but have no permitted target, with the reason.
    pub blocked: Vec<(StreamId, Arc<str>)>,
    pub(crate) cooling_down: u64,
    pub(crate) unstable: StreamSample,
    /// Some streams were not considered.
    pub(crate) timed_out: bool,
}

impl Plan {
    /// The transfers without their decisions.
    pub fn into_moves(self) -> Vec<Move> {
        self.steps.into_iter().map(|step| step.transfer).collect()
    }
}

/// A transfer and the decision behind it.
#[derive(Debug)]
pub struct Step {
    /// The transfer.
    pub transfer: Move,
    /// Why the target was chosen. May be empty.
    pub reason: Arc<str>,
    /// Built from the planning view, so that apply rejects it after a policy or label change.
    pub(crate) command: Command,
    /// The policy forbids the source.
    pub(crate) fixes_violation: bool,
}

impl Step {
    fn new(
        view: &View,
        stream: &Stream,
        source: NodeId,
        target: NodeId,
        trigger: Trigger,
        reason: Arc<str>,
    ) -> Step {
        let command = view.transfer_command(stream, target, trigger, &reason);
        Step { transfer: Move::of(stream, source, target), reason, command, fixes_violation: false }
    }
}

/// An unchecked transfer. The policy is called before the target opens the stream.
impl From<Move> for Step {
    fn from(transfer: Move) -> Step {
        Step { command: transfer.command(), transfer, reason: Arc::default(), fixes_violation: false }
    }
}

pub(crate) struct Options<'a> {
    /// The digest of the default policy, whose shares are computed without calling it.
    pub built_in: Digest,
    pub busy: &'a BTreeMap<StreamId, StreamLoad>,
    /// `None` for a rebalance that an operator requested.
    pub damping: Option<&'a Damping>,
    pub has_time: &'a dyn Fn() -> bool,
}

/// Plans the fewest transfers that satisfy the active policy.
pub(crate) fn rebalance(view: &View, placement: &dyn Placement, options: &Options<'_>) -> Plan {
    match view.asked_policy() {
        Some(policy) if policy.digest != options.built_in => by_policy::plan(view, placement, options),
        _ => by_share::plan(view, options.damping),
    }
}

/// Plans up to `limit` transfers of `streams` away from `node`.
pub(crate) fn drain(
    view: &View,
    node: NodeId,
    placement: &dyn Placement,
    streams: impl Iterator<Item = StreamId>,
    limit: usize,
) -> Plan {
    let mut candidates = projected_candidates(view);
    candidates.retain(|it| it.id != node);
    let mut plan = Plan::default();
    for stream in streams.filter_map(|id| view.stream(id)) {
        if plan.steps.len() >= limit || candidates.is_empty() {
            break;
        }
        let trigger = view.trigger_for(stream);
        let decision = view.decide(placement, node, stream, &candidates, trigger);
        match decision.node {
            Some(target) => {
                candidates.iter_mut().filter(|it| it.id == target).for_each(Candidate::take);
                plan.steps.push(Step::new(view, stream, node, target, trigger, decision.reason));
            }
            None => plan.blocked.push((stream.id, decision.reason)),
        }
    }
    plan
}

/// The streams that are open in a node's live session and have no pending transfer.
pub(crate) fn open_streams(view: &View, node: NodeId) -> impl Iterator<Item = &Arc<Stream>> {
    let open = view.session_of(node).into_iter().flat_map(|session| view.open_in(session));
    open.filter_map(|id| view.stream(id)).filter(|it| it.transfer.is_none())
}

/// A node's transferable streams, cheapest first: unopened ones, then those opened the fewest times.
fn movable(view: &View, node: NodeId) -> Vec<&Arc<Stream>> {
    let mut open: Vec<_> = open_streams(view, node).collect();
    open.sort_by_key(|stream| (stream.epoch, stream.id));
    view.placed_on(node).filter_map(|id| view.stream(id)).chain(open).collect()
}

/// The candidates, with their stream counts after pending transfers complete.
fn projected_candidates(view: &View) -> Vec<Candidate> {
    let mut candidates = view.choices();
    candidates.iter_mut().for_each(|it| it.assigned = projected_count(view, it.id));
    candidates
}

fn projected_count(view: &View, node: NodeId) -> u64 {
    let (coming, leaving) = (view.coming(node).count() as u64, view.leaving(node).count() as u64);
    (view.assigned(node).total() + coming).saturating_sub(leaving)
}

/// Registered nodes with no slots, and hence no share. Excludes draining nodes, which transfer their own
/// streams.
fn without_slots(view: &View) -> impl Iterator<Item = NodeId> {
    let nodes = view.nodes().filter(|node| node.live.is_some() && !node.empties() && node.slots == 0);
    nodes.map(|node| node.id)
}

fn fuller(a: &Candidate, b: &Candidate) -> bool {
    u128::from(a.assigned) * u128::from(b.slots) > u128::from(b.assigned) * u128::from(a.slots)
}
