//! Finds the nodes that the active policy forbids for a stream, and that the new one would choose or permit.

use super::groups::{describe_nodes, describe_streams, first_segment, limit_lines};
use super::sample::{self, Case};
use super::situation::{Participants, SITUATIONS};
use super::{Findings, hash};
use headwater_node_admin_api::rehearsal::RegressionKind;
use headwater_node_metadata::decision::Decision;
use headwater_node_metadata::{NodeId, Placement, View};
use headwater_node_policy::{Planner, Policies};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// In a larger cluster, the nodes that are tried vary with the stream.
const NODES_PER_STREAM: usize = 8;

/// The newly permitted nodes of one step.
pub(super) struct Permissions<'a> {
    placement: &'a dyn Placement,
    active: &'a View,
    next: &'a View,
    nodes: Vec<NodeId>,
    /// By the first segment of the streams' names.
    groups: BTreeMap<String, Group>,
}

struct Group {
    streams: BTreeSet<Arc<str>>,
    nodes: BTreeSet<NodeId>,
    reason: Arc<str>,
}

/// Finds nothing but the constraints of `before` that `after` lifts, while `has_time` returns true.
pub fn lifted_constraints(
    policies: &Policies,
    before: &View,
    after: &View,
    has_time: &dyn Fn() -> bool,
) -> Findings {
    let planner = Planner(policies);
    let mut permissions = Permissions::new(&planner, before, after);
    let mut findings = Findings::default();
    let Some(proposer) = permissions.nodes.first().copied() else { return findings };

    let cases = sample::to_compare(policies, before, after);
    findings.try_each(
        cases,
        |case| case.stream.name.clone(),
        has_time,
        |findings, case| {
            permissions.try_stream(findings, &case, proposer);
        },
    );
    Findings { lifted: permissions.lines(), ..findings }
}

impl<'a> Permissions<'a> {
    pub(crate) fn new(placement: &'a dyn Placement, active: &'a View, next: &'a View) -> Permissions<'a> {
        let mut nodes = Vec::from_iter(next.registered_nodes().map(|node| node.id));

        // A node that is down may return, but most of them are like another.
        let mut labels = BTreeSet::from_iter(next.registered_nodes().map(|node| &node.labels));
        nodes.extend(next.nodes().filter(|node| labels.insert(&node.labels)).map(|node| node.id));
        Permissions { placement, active, next, nodes, groups: BTreeMap::new() }
    }

    pub(crate) fn try_stream(&mut self, findings: &mut Findings, case: &Case, proposer: NodeId) {
        if !self.active.is_enforced() {
            return;
        }

        let mut lifted = BTreeMap::from_iter(self.newly_chosen(case, proposer));
        for node in self.nodes_for(case) {
            if !lifted.contains_key(&node)
                && let Some(reason) = self.prohibition(case, node)
                && self.next.permits(self.placement, &case.stream, node).is_ok()
            {
                lifted.insert(node, reason);
            }
        }

        let Some((node, reason)) = lifted.first_key_value() else { return };
        let name = &case.stream.name;
        findings.add(RegressionKind::Permitted, format!("{name} on node {node}"), reason.to_string());

        let first = || Group { streams: BTreeSet::new(), nodes: BTreeSet::new(), reason: reason.clone() };
        let group = self.groups.entry(first_segment(name)).or_insert_with(first);
        group.streams.insert(name.clone());
        group.nodes.extend(lifted.keys());
    }

    /// Such as ``permits node 3 for `/eu/a`, which is forbidden now: it needs region=eu``.
    pub(crate) fn lines(self) -> Vec<String> {
        let lines = self.groups.into_values().map(|Group { streams, nodes, reason }| {
            let nodes = describe_nodes(&nodes);
            format!("permits {nodes} for {}, which is forbidden now: {reason}", describe_streams(&streams))
        });
        limit_lines(lines.collect(), "permits other nodes for")
    }

    /// What the new policy chooses at a first use and in a failover, if the active one would not allow it. A policy may
    /// decide otherwise there than in a check.
    fn newly_chosen(&self, case: &Case, proposer: NodeId) -> Vec<(NodeId, Arc<str>)> {
        let [first_use, _, failover, ..] = SITUATIONS;
        let stream = &*case.stream;
        let last_owner = stream.ownership.last_node();
        let mut participants =
            Participants { stream, owner: last_owner.unwrap_or(proposer), receiver: proposer };

        let mut lifted = Vec::new();
        for situation in [first_use, failover] {
            let decide = |view| situation.decide(view, self.placement, &participants);
            let Some(node) = decide(self.next).and_then(|decision| decision.node) else { continue };
            let other = decide(self.active).filter(|decision| decision.node != Some(node));
            let reason = other.and_then(|now| self.prohibition(case, node).or_else(|| refusal(now)));
            lifted.extend(reason.map(|reason| (node, reason)));
            participants.owner = last_owner.unwrap_or(node);
        }
        lifted
    }

    pub(crate) fn nodes_for(&self, case: &Case) -> Vec<NodeId> {
        if case.is_configured || self.nodes.len() <= NODES_PER_STREAM {
            return self.nodes.clone();
        }

        let first = hash(&case.stream.name) as usize % self.nodes.len();
        self.nodes.iter().copied().cycle().skip(first).take(NODES_PER_STREAM).collect()
    }

    /// Why the active policy forbids a node.
    fn prohibition(&self, case: &Case, node: NodeId) -> Option<Arc<str>> {
        self.active.node(node)?;
        refusal(self.active.offer(self.placement, &case.stream, node))
    }
}

/// The reason of a refusal. A failure is no rule, so its repair lifts nothing.
fn refusal(decision: Decision) -> Option<Arc<str>> {
    (decision.node.is_none() && !decision.failed).then_some(decision.reason)
}
