//! Finds the nodes that the active policy forbids for a stream, and that would be chosen or permitted after a change.

use super::groups::describe_nodes;
use super::sample::{self, Case};
use super::situation::{Participants, SITUATIONS};
use super::{Findings, hash, labelled};
use headwater_node_admin_api::rehearsal::RegressionKind;
use headwater_node_admin_api::stream_groups::{self, StreamGroup};
use headwater_node_metadata::decision::Decision;
use headwater_node_metadata::{Node, NodeId, Placement, Stream, View};
use headwater_node_policy::{Planner, Policies};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// In a larger cluster, the nodes that are tried vary with the stream.
const NODES_PER_STREAM: usize = 8;

/// The newly permitted nodes of one step.
pub(super) struct Permissions<'a> {
    placement: &'a dyn Placement,
    active: &'a View,
    /// `active` with the labels and slots that nodes gain, if any do. What it permits is no lifted rule, so that a pool
    /// can grow.
    grown: Option<View>,
    next: &'a View,
    nodes: Vec<NodeId>,
    /// The nodes whose labels change.
    relabelled: Vec<NodeId>,
}

/// Finds nothing but the constraints of `before` that `after` lifts for the streams that `counts` accepts, while
/// `has_time` returns true.
pub fn lifted_constraints(
    policies: &Policies,
    before: &View,
    after: &View,
    counts: &dyn Fn(&Stream) -> bool,
    has_time: &dyn Fn() -> bool,
) -> Findings {
    let planner = Planner(policies);
    let permissions = Permissions::new(&planner, before, after);
    let mut findings = Findings::default();
    let Some(proposer) = permissions.nodes.first().copied() else { return findings };

    let mut cases = sample::to_compare(policies, before, after);
    labelled::add_for_placement(policies, [before, after], &mut cases, &mut findings.gaps);
    findings.try_each(
        cases,
        |case| case.stream.name.clone(),
        has_time,
        |findings, case| {
            if counts(&case.stream) {
                permissions.try_stream(findings, &case, proposer);
            }
        },
    );
    findings
}

impl<'a> Permissions<'a> {
    pub(crate) fn new(placement: &'a dyn Placement, active: &'a View, next: &'a View) -> Permissions<'a> {
        let mut nodes = Vec::from_iter(next.registered_nodes().map(|node| node.id));

        // A node that is down may return, but most of them are like another.
        let mut labels = BTreeSet::from_iter(next.registered_nodes().map(|node| &node.labels));
        let may_return = next.nodes().filter(|node| !next.is_removed(node.id));
        nodes.extend(may_return.filter(|node| labels.insert(&node.labels)).map(|node| node.id));

        let is_relabelled = |node: &&Node| active.node(node.id).is_some_and(|old| old.labels != node.labels);
        let relabelled = next.nodes().filter(is_relabelled).map(|node| node.id).collect();
        let grown = with_gains(active, next);
        Permissions { placement, active, grown, next, nodes, relabelled }
    }

    pub(crate) fn try_stream(&self, findings: &mut Findings, case: &Case, proposer: NodeId) {
        if !self.active.is_enforced() {
            return;
        }

        let mut lifted = self.newly_permitted(self.active, case, proposer);
        if let Some(grown) = &self.grown
            && !lifted.is_empty()
        {
            let still_lifted = self.newly_permitted(grown, case, proposer);
            lifted.retain(|node, _| still_lifted.contains_key(node));
        }

        let Some((node, reason)) = lifted.first_key_value() else { return };
        let name = &case.stream.name;
        findings.add(RegressionKind::Permitted, format!("{name} on node {node}"), reason.to_string());

        let effect = format!("permits {} for", describe_nodes(&lifted.keys().copied().collect()));
        let remark = ", which is forbidden now".to_owned();
        let group = StreamGroup::new(RegressionKind::Permitted, effect, name, remark, reason.to_string());
        stream_groups::add(&mut findings.stream_groups, group);
    }

    /// The nodes that `before` forbids and `next` does not, with the reasons.
    fn newly_permitted(&self, before: &View, case: &Case, proposer: NodeId) -> BTreeMap<NodeId, Arc<str>> {
        let mut lifted = BTreeMap::from_iter(self.newly_chosen(before, case, proposer));
        for node in self.nodes_for(case) {
            if !lifted.contains_key(&node)
                && let Some(reason) = self.prohibition(before, case, node)
                && self.next.permits(self.placement, &case.stream, node).is_ok()
            {
                lifted.insert(node, reason);
            }
        }
        lifted
    }

    /// What the new policy chooses at a first use and in a failover, if `before` would not allow it. A policy may
    /// decide otherwise there than in a check.
    fn newly_chosen(&self, before: &View, case: &Case, proposer: NodeId) -> Vec<(NodeId, Arc<str>)> {
        let [first_use, _, failover, ..] = SITUATIONS;
        let stream = &*case.stream;
        let last_owner = stream.ownership.last_node();
        let mut participants =
            Participants { stream, owner: last_owner.unwrap_or(proposer), receiver: proposer };

        let mut lifted = Vec::new();
        for situation in [first_use, failover] {
            let decide = |view| situation.decide(view, self.placement, &participants);
            let Some(node) = decide(self.next).and_then(|decision| decision.node) else { continue };
            let other = decide(before).filter(|decision| decision.node != Some(node));
            let reason = other.and_then(|now| self.prohibition(before, case, node).or_else(|| refusal(now)));
            lifted.extend(reason.map(|reason| (node, reason)));
            participants.owner = last_owner.unwrap_or(node);
        }
        lifted
    }

    fn nodes_for(&self, case: &Case) -> BTreeSet<NodeId> {
        let count = if case.is_configured || case.is_labelled { self.nodes.len() } else { NODES_PER_STREAM };
        let first = hash(&case.stream.name) as usize % self.nodes.len().max(1);
        let sampled = self.nodes.iter().cycle().skip(first).take(count);
        sampled.chain(&self.relabelled).copied().collect()
    }

    /// Why the policy of `before` forbids a node.
    fn prohibition(&self, before: &View, case: &Case, node: NodeId) -> Option<Arc<str>> {
        before.node(node)?;
        refusal(before.offer(self.placement, &case.stream, node))
    }
}

/// `active` with the labels that its nodes lack and get in `next`, and with their additional slots.
fn with_gains(active: &View, next: &View) -> Option<View> {
    let mut grown: Option<View> = None;
    for old in active.nodes() {
        let Some(new) = next.node(old.id) else { continue };
        let mut labels = BTreeMap::clone(&new.labels);
        labels.extend(BTreeMap::clone(&old.labels));

        let node = Node { slots: old.slots.max(new.slots), labels: Arc::new(labels), ..old.clone() };
        if node != *old {
            grown = Some(grown.as_ref().unwrap_or(active).with_node(node));
        }
    }
    grown
}

/// The reason of a refusal. A failure is no rule, so its repair lifts nothing.
fn refusal(decision: Decision) -> Option<Arc<str>> {
    (decision.node.is_none() && !decision.failed).then_some(decision.reason)
}
