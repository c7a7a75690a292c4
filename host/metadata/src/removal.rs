//! Records and queries for removed nodes and pruned sessions.

use crate::digest::{EntryHash, Sums, hash};
use crate::model::{NodeId, Session};
use crate::records::Retired;
use crate::state::State;
use crate::version::V15;
use serde::{Deserialize, Serialize};

/// Keeps a node id out of the cluster. The node's record stays, so that its epochs never repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Removal {
    /// Log index of the `RemoveNode`.
    pub(crate) index: u64,
}

impl EntryHash<NodeId> for Removal {
    fn hash_entry(&self, node: &NodeId) -> Sums {
        let Removal { index } = self;
        Sums::fencing(hash("removed", &(node, index)))
    }
}

impl State {
    /// Whether an operator removed the node and has not readmitted it.
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.removed.get(&node).is_some()
    }

    /// When the node's streams were recovered after a crash, unless it has returned or was removed.
    pub fn crash_recovered_ms(&self, node: NodeId) -> Option<u64> {
        if self.is_removed(node) {
            return None;
        }
        let latest = Session { node, epoch: self.node(node)?.highest };
        self.retired(latest)?.added.recovered_ms
    }

    /// Lets a removed node join and register again.
    pub(crate) fn readmit(&mut self, node: NodeId) {
        self.removed.remove(&node);
    }

    /// Whether the record of an ended session may be dropped. A node's latest session is kept, because its
    /// process may continue under a new epoch and needs to know why the session ended.
    pub fn is_prunable(&self, ended: &Retired) -> bool {
        ended.recovered && !self.keeps_log(ended) && self.has_successor(ended.session)
    }

    /// Whether the session has no record and can never register. It was pruned, or it never registered.
    pub fn is_pruned(&self, session: Session) -> bool {
        self.version() >= V15 && self.retired(session).is_none() && self.has_successor(session)
    }

    fn has_successor(&self, session: Session) -> bool {
        self.node(session.node).is_some_and(|node| session.epoch < node.highest)
    }
}
