//! Applies the `--slots` and `--label` flags that have changed since a node's last session, from cluster version 23.

use crate::digest::{EntryHash, Sums, hash};
use crate::model::{NodeId, NodeInfo};
use crate::records::Node;
use crate::state::State;
use crate::version::V23;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a process registers with if it has no `--slots`.
const DEFAULT_SLOTS: u32 = 1;
/// Changed flags cannot give a node more labels than a command can.
const MAX_LABELS: usize = 64;

/// The flags of a node's last ended session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Flags {
    slots: u32,
    labels: BTreeMap<String, String>,
}

impl EntryHash<NodeId> for Flags {
    fn hash_entry(&self, node: &NodeId) -> Sums {
        Sums::fencing(hash("flags", &(node, self)))
    }
}

impl State {
    /// The `--slots` of a node's process, or else of its last one. Unknown if that ended below cluster version 23.
    pub fn own_slots(&self, node: &Node) -> Option<u32> {
        match &node.live {
            Some(live) => Some(live.info.slots),
            None => self.last_flags.get(&node.id).map(|flags| flags.slots),
        }
    }

    /// Like [`State::own_slots`], for `--label`.
    pub fn own_labels(&self, node: &Node) -> Option<BTreeMap<String, String>> {
        match &node.live {
            Some(live) => Some(live.info.labels.clone()),
            None => self.last_flags.get(&node.id).map(|flags| flags.labels.clone()),
        }
    }

    /// Records the flags of a session that ends.
    pub(crate) fn keep_flags(&mut self, node: NodeId, info: &NodeInfo) {
        if self.version >= V23 {
            self.last_flags.insert(node, Flags { slots: info.slots, labels: info.labels.clone() });
        }
    }

    /// Gives a node that registers at `index` the flags that have changed. Omitting a flag never undoes a command.
    pub(crate) fn apply_changed_flags(&mut self, index: u64, node: &mut Node, info: &NodeInfo) {
        let Some(previous) = self.last_flags.remove(&node.id) else { return };

        let keeps_command = info.slots == DEFAULT_SLOTS && node.slots != previous.slots;
        if info.slots != previous.slots && !keeps_command {
            node.slots = info.slots;
        }

        let mut labels = BTreeMap::clone(&node.labels);
        labels.retain(|key, value| info.labels.contains_key(key) || previous.labels.get(key) != Some(value));
        labels.extend(self.ignored_labels(node));
        if labels != *node.labels && labels.len() <= MAX_LABELS {
            node.labels = Arc::new(labels);
            self.change_constraints(index);
        }
    }
}
