//! Tells the labels that an operator has overridden from those that a rebuilt machine has changed.

use crate::digest::{EntryHash, Sums, hash};
use crate::model::NodeId;
use crate::records::Node;
use crate::state::State;
use crate::version::V19;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

type Labels = BTreeMap<String, String>;

/// The `--label` flags of a node that an operator's command has overridden.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OverriddenLabels(Labels);

impl EntryHash<NodeId> for OverriddenLabels {
    fn hash_entry(&self, node: &NodeId) -> Sums {
        Sums::fencing(hash("overridden labels", &(node, &self.0)))
    }
}

impl State {
    fn overridden_of(&self, node: NodeId) -> Labels {
        self.overridden_labels.get(&node).cloned().unwrap_or_default().0
    }

    /// Returns whether that is a change.
    fn set_overridden(&mut self, node: NodeId, labels: Labels) -> bool {
        if self.version < V19 || labels == self.overridden_of(node) {
            return false;
        }
        if labels.is_empty() {
            self.overridden_labels.remove(&node);
        } else {
            self.overridden_labels.insert(node, OverriddenLabels(labels));
        }
        true
    }

    /// Records which flags an operator overrides by giving `node` these labels. Returns whether that is a change.
    pub(crate) fn override_labels(&mut self, node: &Node, labels: &Labels) -> bool {
        let before = self.overridden_of(node.id);
        let mut flags = match &node.live {
            Some(live) => live.info.labels.clone(),
            None => Labels::clone(&node.labels).into_iter().chain(before.clone()).collect(),
        };
        // A command that changes no label confirms them all.
        let confirms_all = *labels == *node.labels;
        flags.retain(|key, flag| {
            let is_chosen = confirms_all || labels.get(key) != node.labels.get(key);
            labels.get(key) != Some(flag) && (is_chosen || before.get(key) == Some(flag))
        });
        self.set_overridden(node.id, flags)
    }

    /// Forgets the overrides of the flags that a new session no longer has.
    pub(crate) fn retain_overridden(&mut self, node: NodeId, flags: &Labels) {
        let mut overridden = self.overridden_of(node);
        overridden.retain(|key, value| flags.get(key) == Some(value));
        self.set_overridden(node, overridden);
    }

    /// The `--label` flags of a running node that differ from its labels, although no operator has overridden them.
    /// Empty before cluster version 19, which does not record that.
    pub fn ignored_labels(&self, node: &Node) -> Labels {
        let Some(live) = node.live.as_ref().filter(|_| self.version >= V19) else { return Labels::new() };
        let overridden = self.overridden_of(node.id);
        let mut flags = live.info.labels.clone();
        flags.retain(|key, flag| node.labels.get(key) != Some(flag) && overridden.get(key) != Some(flag));
        flags
    }
}
