//! Checks a change of the policy and of nodes, and chooses the commands that make it.

use super::nodes;
use crate::Problem;
use crate::policy_status::policy_label;
use headwater_node_admin_api::rehearsal::NodeChange;
use headwater_node_admin_api::values;
use headwater_node_metadata::decision::{OnFailure, Settings};
use headwater_node_metadata::version::V23;
use headwater_node_metadata::{
    Command, Digest, NodeId, NodeSettings, PlacementBasis, PlacementChange, Rejection, View,
};
use std::collections::BTreeMap;

pub(super) type Nodes = BTreeMap<NodeId, NodeSettings>;

/// Validates the changes of nodes in a request.
pub(super) fn requested_nodes(view: &View, changes: &[NodeChange]) -> Result<Nodes, Problem> {
    let mut nodes = Nodes::new();
    for change in changes {
        let id = nodes::find(view, NodeId(change.node))?.id;
        if view.is_removed(id) {
            return Err(Problem::conflict(Rejection::NodeRemoved(id).to_string()));
        }

        if nodes.insert(id, node_settings(change)?).is_some() {
            return Err(Problem::bad(format!("`nodes` lists node {id} twice: give it one entry")));
        }
    }
    Ok(nodes)
}

pub(super) fn node_settings(change: &NodeChange) -> Result<NodeSettings, Problem> {
    let labels = change.labels.clone().map(values::label_table).transpose().map_err(Problem::bad)?;
    Ok(NodeSettings { slots: change.slots, labels })
}

/// The slots and labels of all nodes. Empty while no log entry can have them as its condition.
pub(super) fn active_nodes(view: &View) -> Vec<NodeChange> {
    if view.version() < V23 {
        return Vec::new();
    }

    let nodes = view.nodes().map(|node| NodeChange {
        node: node.id.0,
        slots: Some(node.slots),
        labels: Some(BTreeMap::clone(&node.labels)),
    });
    nodes.collect()
}

/// The state on which a change was judged. The activation defaults to that of `view`. Of two entries for a node, the
/// later one counts.
pub(super) fn basis(view: &View, activation: Option<u64>, nodes: Vec<NodeChange>) -> PlacementBasis {
    let nodes = nodes
        .into_iter()
        .map(|NodeChange { node, slots, labels }| (NodeId(node), NodeSettings { slots, labels }));
    PlacementBasis {
        activation: activation.unwrap_or(view.active_policy().index),
        fault_limit: view.fault_limit(),
        nodes: nodes.collect(),
    }
}

/// Fails if the cluster has changed since a change was judged. The log entry has the last word, but this names the
/// difference.
pub(super) fn check_basis(view: &View, basis: &PlacementBasis) -> Result<(), Problem> {
    let active = view.active_policy();
    if basis.activation != active.index {
        return Err(Problem::conflict(format!(
            "the active policy or its configuration has changed from activation {} to {}, so nothing was changed: \
             review {}, and try again",
            basis.activation,
            active.index,
            policy_label(view, active.policy)
        )));
    }

    match basis.nodes.iter().find(|(id, settings)| !view.node_has(**id, settings)) {
        Some((id, _)) => Err(Problem::conflict(format!(
            "the labels or slots of node {id} have changed meanwhile, so nothing was changed: review them with \
             `headwater nodes`, and try again"
        ))),
        None => Ok(()),
    }
}

/// Fails if the change needs more than one log entry at the cluster's version.
pub(super) fn check_single_step(
    view: &View,
    policy: Digest,
    settings: &Settings,
    fault_limit: Option<u32>,
    nodes: &Nodes,
) -> Result<(), Problem> {
    let changes_policy = !view.is_active(policy, settings) || view.fault_limit() != fault_limit;
    let steps = usize::from(changes_policy) + changed_nodes(view, nodes).count();
    if steps > 1 && view.version() < V23 {
        return Err(Problem::conflict(format!(
            "changing several nodes, or a node and the policy, in one step requires cluster version {V23}, but the \
             cluster is at {}: upgrade all nodes and run `headwater upgrade finalize`, or make one change at a time",
            view.version()
        )));
    }
    Ok(())
}

fn changed_nodes<'a>(view: &View, nodes: &'a Nodes) -> impl Iterator<Item = (&'a NodeId, &'a NodeSettings)> {
    nodes.iter().filter(|(id, settings)| !view.node_has(**id, settings))
}

/// The commands for a change that has passed [`check_single_step`]. From cluster version 23 there is only one.
pub(super) fn commands(view: &View, change: &PlacementChange) -> Vec<Command> {
    if view.version() >= V23 {
        return vec![Command::ChangePlacement(Box::new(change.clone()))];
    }
    if let Some((&node, settings)) = changed_nodes(view, &change.nodes).next() {
        let NodeSettings { slots, labels } = settings.clone();
        return vec![Command::SetNode { node, slots, labels, draining: None }];
    }

    let PlacementChange { policy, fault_limit: faults, probation, .. } = *change;
    let activate =
        view.activate_command(policy, change.settings.clone(), Some(change.basis.activation), probation);
    let limit = Command::LimitFaults { policy, faults };

    // A policy accepts no limit while it is active and fails closed.
    let fails_closed =
        view.active_policy().policy == policy && view.policy_settings().on_failure == OnFailure::Refuse;
    if policy == Digest::BUILTIN {
        vec![activate]
    } else if faults.is_some() && fails_closed {
        vec![activate, limit]
    } else {
        vec![limit, activate]
    }
}
