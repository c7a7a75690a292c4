//! Plans transfers from a view and a placement policy. Pure.

mod by_policy;
mod by_share;
mod damping;
mod evacuation;
mod projection;
mod rebalancer;
mod single;
mod spread;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(test)]
mod workload_tests;

pub(crate) use damping::Damping;
pub(crate) use rebalancer::Next;
pub use rebalancer::Rebalancer;
pub use single::{drain, explain};

use crate::EvaluateError;
use crate::assignment::Move;
use headwater_node_metadata::decision::{Decision, Rates, Trigger};
use headwater_node_metadata::{Candidate, Command, NodeId, Placement, Stream, StreamId, View};
use headwater_node_peer::{ClusterTraffic, StreamSample};
use headwater_node_policy::report::is_released_rules;
use headwater_node_stream::StreamLoad;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The result of planning a drain or rebalance.
#[derive(Debug, Default)]
pub struct Plan {
    /// The transfers, most urgent first. Those of a group are adjacent.
    pub steps: Vec<Step>,
    /// Streams that must leave their node but have no permitted target, with the reason.
    pub blocked: Vec<(StreamId, Arc<str>)>,
    pub(crate) cooling_down: u64,
    pub(crate) unstable: StreamSample,
    /// Some streams were not considered.
    pub(crate) timed_out: bool,
    /// Why there is no plan.
    pub(crate) error: Option<EvaluateError>,
    pub(crate) uses_traffic: bool,
    pub(crate) uses_load: bool,
    /// The nodes whose traffic the policy needs and did not get.
    pub(crate) missing: Vec<NodeId>,
}

/// A transfer and the decision behind it.
#[derive(Debug)]
pub struct Step {
    /// The transfer.
    pub transfer: Move,
    /// Why the target was chosen. May be empty.
    pub reason: Arc<str>,
    /// Built from the planning view, so that apply rejects it after a policy or label change.
    pub command: Command,
    /// The policy forbids the source.
    pub(crate) fixes_violation: bool,
    pub(crate) settling: Settling,
}

/// What successive plans must agree on before an automatic transfer starts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Settling {
    /// That this node gives up streams.
    Node(NodeId),
    /// That this stream moves.
    Stream(StreamId),
    /// That this group moves.
    Group(Arc<str>),
}

impl Step {
    fn new(
        view: &View,
        stream: &Stream,
        source: NodeId,
        target: NodeId,
        trigger: Trigger,
        decision: &Decision,
        group: Option<Arc<str>>,
    ) -> Step {
        Step {
            transfer: Move::of(stream, source, target),
            reason: decision.reason.clone(),
            command: view.decided_transfer(stream, target, trigger, decision, group),
            fixes_violation: false,
            settling: Settling::Node(source),
        }
    }
}

/// Which streams a plan may move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Any stream, for a rebalance.
    All,
    /// Those on forbidden nodes and their groups, for an evacuation.
    Forbidden,
}

pub(crate) struct Options<'a> {
    /// For a policy that uses load reports.
    pub busy: &'a BTreeMap<StreamId, StreamLoad>,
    /// For a policy that uses traffic.
    pub traffic: &'a ClusterTraffic,
    /// `None` for a rebalance that an operator requested.
    pub damping: Option<&'a Damping>,
    pub has_time: &'a dyn Fn() -> bool,
}

/// Plans the fewest transfers that satisfy the active policy. The default one's shares are computed without calling it.
pub(crate) fn rebalance(view: &View, placement: &dyn Placement, options: &Options<'_>) -> Plan {
    match view.asked_policy() {
        Some(policy) if !policy.digest.is_default_policy() => {
            let uses_load = uses_load(view, placement);
            let busy = if uses_load { options.busy } else { &BTreeMap::new() };
            Plan { uses_load, ..by_policy::plan(view, placement, &Options { busy, ..*options }, Scope::All) }
        }
        _ => by_share::plan(view, options.damping),
    }
}

/// Plans the transfers of a rebalance or of an evacuation.
pub(crate) fn plan(view: &View, placement: &dyn Placement, options: &Options<'_>, scope: Scope) -> Plan {
    match scope {
        Scope::All => rebalance(view, placement, options),
        // An evacuation moves each stream once, so it needs no damping.
        Scope::Forbidden => by_policy::plan(view, placement, &Options { damping: None, ..*options }, scope),
    }
}

/// Whether the load of streams can decide a rebalance under the active policy.
pub(crate) fn uses_load(view: &View, placement: &dyn Placement) -> bool {
    let Some(policy) = view.asked_policy() else { return false };
    // The `rules` of earlier releases reads load only to pack new streams, but cannot say so.
    policy.needs.load && !is_released_rules(policy.digest) && !view.inputs(placement).load_moves_nothing
}

/// Plans without a cluster. Load reports of streams are derived from their traffic.
fn with_traffic(
    view: &View,
    placement: &dyn Placement,
    traffic: &ClusterTraffic,
    damping: Option<&Damping>,
    scope: Scope,
) -> Plan {
    let loads = traffic
        .streams
        .iter()
        .map(|(id, it)| (*id, StreamLoad { appends: it.total.appends as u64, bytes: it.total.bytes as u64 }));
    let busy = &BTreeMap::from_iter(loads);
    let none = ClusterTraffic::default();
    let traffic = if view.inputs(placement).traffic { traffic } else { &none };
    plan(view, placement, &Options { busy, traffic, damping, has_time: &|| true }, scope)
}

/// The load of each node that reported its traffic, once pending transfers complete.
fn measured_loads(view: &View, traffic: &ClusterTraffic) -> BTreeMap<NodeId, Rates> {
    let reporters = view.sessions().map(|live| live.session.node).filter(|it| !traffic.missing.contains(it));
    let mut loads: BTreeMap<_, _> = reporters.map(|node| (node, Rates::default())).collect();
    for (id, stream) in &traffic.streams {
        if let Some(load) = view.stream(*id).and_then(|it| it.destination()).and_then(|it| loads.get_mut(&it))
        {
            *load += stream.total;
        }
    }
    loads
}

/// The streams that are open in a node's live session and have no pending transfer.
pub fn open_streams(view: &View, node: NodeId) -> impl Iterator<Item = &Arc<Stream>> {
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
    let coming = view.coming(node).count() as u64;
    let leaving = view.leaving(node).count() as u64;
    (view.assigned(node).total() + coming).saturating_sub(leaving)
}

/// Registered nodes with no slots, and hence no share. Excludes draining nodes, which transfer their own
/// streams.
fn without_slots(view: &View) -> impl Iterator<Item = NodeId> {
    let nodes = view.registered_nodes().filter(|node| !node.empties() && node.slots == 0);
    nodes.map(|node| node.id)
}

fn fuller(a: &Candidate, b: &Candidate) -> bool {
    u128::from(a.assigned) * u128::from(b.slots) > u128::from(b.assigned) * u128::from(a.slots)
}
