//! Keeps a decision from taking effect once the constraints that it was checked against have changed.
//!
//! The labels of a stream are compared by value. So a change of a prefix visits no stream, and affects no other prefix.

use crate::digest::{EntryHash, Sums, Table, hash};
use crate::model::{NodeId, Stream, StreamId};
use crate::state::State;
use std::collections::BTreeMap;

/// Lets a node open a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Approval {
    node: NodeId,
    /// The fingerprint of the labels that the stream had.
    labels: u64,
}

impl EntryHash<StreamId> for Approval {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        let placement = match self.labels {
            0 => hash("approval", &(stream, self.node)),
            labels => hash("approval", &(stream, self.node, labels)),
        };
        Sums { placement, ..Sums::default() }
    }
}

/// Snapshots have the nodes and the labels in two lists, because earlier versions know only the first.
impl Table<StreamId, Approval> {
    pub(crate) fn nodes(&self) -> Vec<(StreamId, NodeId)> {
        self.map().iter().map(|(stream, approval)| (*stream, approval.node)).collect()
    }

    pub(crate) fn labels(&self) -> BTreeMap<StreamId, u64> {
        let labelled = self.map().iter().filter(|(_, approval)| approval.labels != 0);
        labelled.map(|(stream, approval)| (*stream, approval.labels)).collect()
    }

    pub(crate) fn from_lists(nodes: Vec<(StreamId, NodeId)>, labels: &BTreeMap<StreamId, u64>) -> Self {
        let approval = |stream, node| Approval { node, labels: labels.get(&stream).copied().unwrap_or(0) };
        nodes.into_iter().map(|(stream, node)| (stream, approval(stream, node))).collect()
    }
}

impl State {
    /// Identifies the constraints of a stream: the policy, the labels of the nodes, and its own. Without labels of
    /// its own, this is the constraints index.
    pub fn basis(&self, stream: StreamId) -> u64 {
        self.constraints_index() ^ self.labels_fingerprint(stream)
    }

    fn labels_fingerprint(&self, stream: StreamId) -> u64 {
        if self.labelled_prefix_count() == 0 {
            return 0;
        }
        self.stream(stream).map_or(0, |stream| self.labels_of(stream).fingerprint())
    }

    /// Whether a placement or pending transfer was checked against the current constraints, or needs no check.
    pub fn is_approved(&self, stream: &Stream, node: NodeId) -> bool {
        let is_current = |approval: &Approval| {
            approval.node == node && approval.labels == self.labels_of(stream).fingerprint()
        };
        !self.is_enforced() || self.approvals.get(&stream.id).is_some_and(is_current)
    }

    /// Lets `node` open the stream until its constraints change.
    pub(crate) fn approve(&mut self, stream: StreamId, node: NodeId) {
        if self.is_enforced() {
            let labels = self.labels_fingerprint(stream);
            self.approvals.insert(stream, Approval { node, labels });
        }
    }
}
