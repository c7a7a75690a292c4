//! The cluster as it will be after the transfers planned so far, and the streams that move as one.

use super::{Options, measured_loads, projected_candidates};
use headwater_node_metadata::decision::{Context, Decision, Group, Inputs, NodeContext, Rates, Traffic};
use headwater_node_metadata::{Candidate, Needs, NodeId, Placement, Reported, Stream, View};
use headwater_node_stream::StreamLoad;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A stream of a [`Unit`].
pub(super) struct Member<'a> {
    pub stream: &'a Stream,
    /// Its node without this plan.
    pub origin: NodeId,
    /// Its node with this plan.
    pub node: NodeId,
    /// For a policy that uses load reports.
    work: StreamLoad,
    /// For a policy that uses traffic.
    rates: Rates,
}

/// A group, or a stream that has none.
#[derive(Default)]
pub(super) struct Unit<'a> {
    pub members: Vec<Member<'a>>,
    pub group: Option<Arc<str>>,
    pub traffic: Traffic,
    /// The policy failed to name the group.
    pub is_faulty: bool,
    /// This plan makes no further decision about it.
    pub is_fixed: bool,
    /// The policy forbids the node of a member.
    pub violates: bool,
    /// Why it moves.
    pub decision: Option<Decision>,
}

impl<'a> Unit<'a> {
    pub(crate) fn push(&mut self, stream: &'a Stream, node: NodeId, options: &Options<'_>) {
        let work = options.busy.get(&stream.id).copied().unwrap_or_default();
        let traffic = options.traffic.streams.get(&stream.id);
        if let Some(traffic) = traffic {
            self.traffic += traffic;
        }
        let rates = traffic.map(|it| it.total).unwrap_or_default();
        self.is_fixed |= stream.transfer.is_some();
        self.members.push(Member { stream, origin: node, node, work, rates });
    }

    /// The load that it puts on its node.
    pub(crate) fn cost(&self) -> f64 {
        let work: f64 = self.members.iter().map(|it| it.work.cost() as f64).sum();
        work.max(self.traffic.total.cost())
    }

    /// The node at which most of its appends arrive, if there is one.
    pub(crate) fn writer(&self) -> Option<NodeId> {
        let majority = self.traffic.via.iter().find(|(_, it)| it.appends * 2.0 > self.traffic.total.appends);
        majority.map(|(node, _)| *node)
    }

    /// The positions of the members that are planned to be on `node`.
    pub(crate) fn on(&self, node: NodeId) -> Vec<usize> {
        (0..self.members.len()).filter(|at| self.members[*at].node == node).collect()
    }

    fn nodes(&self) -> BTreeSet<NodeId> {
        self.members.iter().map(|it| it.node).collect()
    }
}

#[derive(Clone)]
pub(super) struct Projection {
    pub candidates: Vec<Candidate>,
    /// Empty unless the policy uses traffic or groups.
    pub contexts: Vec<NodeContext>,
    has_traffic: bool,
}

impl Projection {
    pub(crate) fn new(
        view: &View,
        placement: &dyn Placement,
        options: &Options<'_>,
        units: &[Unit<'_>],
    ) -> Projection {
        let inputs = view.inputs(placement);
        let needs = view.asked_policy().map_or_else(Needs::default, |policy| policy.needs);
        let mut contexts =
            if inputs.any() { view.context_for(needs, inputs, None).nodes } else { Vec::new() };
        // The replicated counts miss groups that were placed before the policy was activated.
        let mut groups = BTreeMap::<NodeId, u64>::new();
        for node in units.iter().filter(|unit| unit.group.is_some()).flat_map(Unit::nodes) {
            *groups.entry(node).or_default() += 1;
        }
        let loads = measured_loads(view, options.traffic);
        for node in &mut contexts {
            node.groups = groups.get(&node.id).copied().unwrap_or(0);
            node.load = loads.get(&node.id).copied().or(node.load).filter(|_| inputs.traffic);
        }
        Projection { candidates: projected_candidates(view), contexts, has_traffic: inputs.traffic }
    }

    /// Counts the groups outside the units too, if those are only a part of the cluster.
    pub(crate) fn add_other_groups(&mut self, view: &View) {
        let recorded = view.context_for(Needs::default(), Inputs::default(), None).nodes;
        for (node, recorded) in self.contexts.iter_mut().zip(recorded) {
            node.groups = node.groups.max(recorded.groups);
        }
    }

    pub(crate) fn candidate(&self, node: NodeId) -> Option<&Candidate> {
        self.candidates.iter().find(|it| it.id == node)
    }

    /// The node with most of a unit's streams. Candidates come first.
    pub(crate) fn home(&self, unit: &Unit<'_>) -> NodeId {
        let rank = |node: &NodeId| (self.candidate(*node).is_none(), Reverse(unit.on(*node).len()));
        unit.nodes().into_iter().min_by_key(rank).expect("a unit has members")
    }

    /// A candidate's load per slot.
    pub(crate) fn load(&self, node: &Candidate) -> f64 {
        let measured = self.contexts.iter().find(|it| it.id == node.id).and_then(|it| it.load);
        let load = node.load.unwrap_or_default().load;
        let reported = StreamLoad { appends: load.appends, bytes: load.bytes }.cost() as f64;
        measured.map_or(reported, |it| it.cost()) / f64::from(node.slots)
    }

    pub(crate) fn without(&self, unit: &Unit<'_>) -> Projection {
        let mut nodes = self.clone();
        nodes.shift(unit, false);
        nodes
    }

    /// Moves the members at these positions.
    pub(crate) fn relocate(&mut self, unit: &mut Unit<'_>, members: &[usize], target: NodeId) {
        self.shift(unit, false);
        members.iter().for_each(|at| unit.members[*at].node = target);
        self.shift(unit, true);
    }

    /// Adds a unit's streams and their load to their nodes, or removes them.
    fn shift(&mut self, unit: &Unit<'_>, gain: bool) {
        let by = |old: u64, by: u64| if gain { old.saturating_add(by) } else { old.saturating_sub(by) };
        for member in &unit.members {
            if let Some(node) = self.candidates.iter_mut().find(|it| it.id == member.node) {
                node.assigned = by(node.assigned, 1);
                if let Some(Reported { load, .. }) = &mut node.load {
                    load.appends = by(load.appends, member.work.appends);
                    load.bytes = by(load.bytes, member.work.bytes);
                    load.open = by(load.open, 1);
                }
            }
            if let Some(node) = self.contexts.iter_mut().find(|it| it.id == member.node) {
                node.load =
                    node.load.map(|load| if gain { load + member.rates } else { load - member.rates });
            }
        }
        if unit.group.is_some() {
            let nodes = unit.nodes();
            for node in self.contexts.iter_mut().filter(|it| nodes.contains(&it.id)) {
                node.groups = by(node.groups, 1);
            }
        }
    }

    /// The context of one of a unit's streams. The unit must have been removed.
    pub(crate) fn context(&self, unit: &Unit<'_>, own: Option<&Traffic>, home: Option<NodeId>) -> Context {
        let group = unit.group.clone().map(|prefix| Group {
            prefix,
            streams: unit.members.len() as u64,
            home,
            traffic: self.has_traffic.then(|| unit.traffic.clone()),
        });
        let traffic = self.has_traffic.then(|| own.cloned().unwrap_or_default());
        Context { traffic, group, nodes: self.contexts.clone(), ..Context::default() }
    }
}
