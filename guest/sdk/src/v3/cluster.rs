//! The nodes of a cluster, and the state of a stream in it.

/// Stable id of a node, unique in its cluster.
pub type NodeId = u64;

/// A key-value pair that describes a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Label {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
}

/// A node's latest load report, typically a few seconds old.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Appends per second.
    pub appends: u64,
    /// Appended bytes per second.
    pub bytes: u64,
    /// Open streams.
    pub open: u64,
    /// Process memory in bytes.
    pub memory: u64,
    /// Streams placed on the node since the report. The other fields do not include their load.
    pub placed_since: u64,
}

/// A node that can be assigned streams: registered, not draining and with at least one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node's id.
    pub id: NodeId,
    /// Capacity weight, at least 1.
    pub slots: u32,
    /// Streams placed or open on the node.
    pub assigned: u64,
    /// Empty without [`Description::with_labels`](super::Description::with_labels).
    pub labels: Vec<Label>,
    /// `None` without [`Description::with_load`](super::Description::with_load), and before the node's first report.
    pub load: Option<Load>,
}

impl Candidate {
    /// Returns the value of one of the node's labels.
    pub fn label(&self, key: &str) -> Option<&str> {
        label(&self.labels, key)
    }
}

pub(super) fn label<'a>(labels: &'a [Label], key: &str) -> Option<&'a str> {
    labels.iter().find(|label| label.key == key).map(|label| label.value.as_str())
}

/// The operation that a request performs on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Creates the stream.
    Create,
    /// Appends to the stream or closes it.
    Append,
    /// Reads existing data.
    Read,
    /// Reads and waits for new data.
    Tail,
    /// Reads the stream's metadata.
    Inspect,
    /// Deletes the stream.
    Delete,
}

/// A stream's state in the routing node's view, which may be stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// The name is not registered.
    Unregistered,
    /// The stream is registered but has never had an owner.
    Unplaced,
    /// The node was chosen as owner but has not opened the stream yet.
    Placed(NodeId),
    /// The node has the stream open.
    Opened(NodeId),
    /// The stream is being transferred.
    Transferring {
        /// The current owner.
        source: NodeId,
        /// The next owner.
        target: NodeId,
    },
    /// The node has flushed and released the stream. Any node may open it again.
    Closed(NodeId),
}

impl Ownership {
    /// Returns the node that has the stream open or was chosen to open it, if any. During a transfer, returns
    /// the target.
    pub fn owner(self) -> Option<NodeId> {
        match self {
            Ownership::Unregistered | Ownership::Unplaced | Ownership::Closed(_) => None,
            Ownership::Placed(node) | Ownership::Opened(node) => Some(node),
            Ownership::Transferring { target, .. } => Some(target),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_found_by_key() {
        let labels = vec![Label { key: "zone".to_owned(), value: "a".to_owned() }];
        let candidate = Candidate { id: 1, slots: 1, assigned: 0, labels, load: None };
        assert_eq!(candidate.label("zone"), Some("a"));
        assert_eq!(candidate.label("rack"), None);
    }

    #[test]
    fn transfer_target_is_the_owner() {
        assert_eq!(Ownership::Transferring { source: 1, target: 2 }.owner(), Some(2));
        assert_eq!(Ownership::Closed(3).owner(), None);
    }
}
