//! Changes the policy and the nodes' slots and labels in one step.

use crate::decision::Settings;
use crate::model::{Digest, NodeId};
use crate::records::Node;
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A node's slots and labels, as far as they are stated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSettings {
    /// The capacity weight.
    pub slots: Option<u32>,
    /// All labels.
    pub labels: Option<BTreeMap<String, String>>,
}

impl NodeSettings {
    /// The node with these settings.
    pub fn applied_to(&self, node: &Node) -> Node {
        let slots = self.slots.unwrap_or(node.slots);
        let labels = self.labels.clone().map_or_else(|| node.labels.clone(), Arc::new);
        Node { slots, labels, ..node.clone() }
    }

    /// These settings, completed by `other`.
    fn or(&self, other: &NodeSettings) -> NodeSettings {
        NodeSettings {
            slots: self.slots.or(other.slots),
            labels: self.labels.clone().or_else(|| other.labels.clone()),
        }
    }
}

/// The state on which a change was judged.
///
/// Nodes are named by value, so one that joins or restarts meanwhile does not outdate it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementBasis {
    /// The log index of the activation.
    pub activation: u64,
    /// The active policy's fault limit.
    pub fault_limit: Option<u32>,
    /// The nodes that matter.
    pub nodes: BTreeMap<NodeId, NodeSettings>,
}

/// The parameters of [`Command::ChangePlacement`](crate::Command::ChangePlacement).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementChange {
    /// The change is rejected if this no longer holds.
    pub basis: PlacementBasis,
    /// The policy. If it is already active with these settings, there is no new activation.
    pub policy: Digest,
    /// Its settings.
    pub settings: Settings,
    /// Its limit of faults for an automatic rollback.
    pub fault_limit: Option<u32>,
    /// The probation of a new activation.
    pub probation: Option<Duration>,
    /// The nodes that change.
    pub nodes: BTreeMap<NodeId, NodeSettings>,
}

impl State {
    /// The fault limit of the active policy.
    pub fn fault_limit(&self) -> Option<u32> {
        self.policy(self.active.policy)?.fault_limit
    }

    /// Whether `policy` is active with these settings.
    pub fn is_active(&self, policy: Digest, settings: &Settings) -> bool {
        self.active.policy == policy && self.policy_settings() == settings
    }

    /// Whether a node exists and has these settings.
    pub fn node_has(&self, id: NodeId, settings: &NodeSettings) -> bool {
        self.node(id).is_some_and(|node| settings.applied_to(node) == *node)
    }

    /// Whether this is the state that a change leads to, including the nodes that it expects to stay as they were.
    pub fn is_result_of(&self, change: &PlacementChange) -> bool {
        let mut nodes = change.basis.nodes.clone();
        for (id, settings) in &change.nodes {
            let expected = nodes.entry(*id).or_default();
            *expected = settings.or(expected);
        }

        self.is_active(change.policy, &change.settings)
            && self.fault_limit() == change.fault_limit
            && nodes.iter().all(|(id, settings)| self.node_has(*id, settings))
    }

    /// Whether nothing that `basis` names has changed.
    pub(crate) fn is_at(&self, basis: &PlacementBasis) -> bool {
        self.active.index == basis.activation
            && self.fault_limit() == basis.fault_limit
            && basis.nodes.iter().all(|(id, settings)| self.node_has(*id, settings))
    }
}
