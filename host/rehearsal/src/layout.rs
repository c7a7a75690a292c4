//! Where the sampled streams are on a set of nodes, as the policy sees it when it decides about the next one.

use headwater_node_metadata::decision::Context;
use headwater_node_metadata::{Candidate, NodeId, least_ratio};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The nodes count only sampled streams. Their real counts would hardly change, and so favor one node for all.
#[derive(Clone)]
pub(super) struct Layout {
    pub candidates: Vec<Candidate>,
    homes: BTreeMap<Arc<str>, NodeId>,
    /// The number of homes on each node.
    groups: BTreeMap<NodeId, u64>,
}

impl Layout {
    /// `owners` has the node of each sampled stream that has one.
    pub(crate) fn new(mut candidates: Vec<Candidate>, owners: &[NodeId]) -> Layout {
        for candidate in &mut candidates {
            candidate.assigned = owners.iter().filter(|owner| **owner == candidate.id).count() as u64;
        }
        Layout { candidates, homes: BTreeMap::new(), groups: BTreeMap::new() }
    }

    pub(crate) fn without(&self, lost: &[NodeId]) -> Layout {
        let mut layout = self.clone();
        layout.candidates.retain(|candidate| !lost.contains(&candidate.id));
        layout
    }

    /// Takes a stream off its node.
    pub(crate) fn remove(&mut self, node: Option<NodeId>) {
        if let Some(candidate) = self.candidates.iter_mut().find(|candidate| Some(candidate.id) == node) {
            candidate.assigned = candidate.assigned.saturating_sub(1);
        }
    }

    /// Puts a stream on a node. The first of a group chooses its home.
    pub(crate) fn add(&mut self, node: NodeId, group: Option<&Arc<str>>) {
        if let Some(candidate) = self.candidates.iter_mut().find(|candidate| candidate.id == node) {
            candidate.take();
        }
        if let Some(group) = group
            && !self.homes.contains_key(group)
        {
            self.homes.insert(group.clone(), node);
            *self.groups.entry(node).or_default() += 1;
        }
    }

    /// Moves a stream from `owner` to `target`, or without one to the choice of the native rule.
    pub(crate) fn assume(&mut self, owner: Option<NodeId>, target: Option<NodeId>) -> Option<NodeId> {
        self.remove(owner);
        let node = target.or_else(|| least_ratio::choose(&self.candidates))?;
        self.add(node, None);
        Some(node)
    }

    pub(crate) fn has_home(&self, group: Option<&Arc<str>>) -> bool {
        group.is_some_and(|group| self.homes.contains_key(group))
    }

    /// Replaces the groups of the present cluster with these. A group that has no home here is at `previous`.
    pub(crate) fn describe_groups(&self, context: &mut Context, previous: Option<NodeId>) {
        let mut own_home = None;
        if let Some(group) = &mut context.group {
            own_home = self.homes.get(&group.prefix).copied();
            group.home = own_home.or(previous).or(group.home);
        }
        for node in &mut context.nodes {
            let groups = self.groups.get(&node.id).copied().unwrap_or(0);
            node.groups = groups - u64::from(own_home == Some(node.id));
        }
    }
}
