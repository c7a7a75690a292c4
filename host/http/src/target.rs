//! Resolves a stream name and its owner in a metadata view.

use headwater_node_metadata::{Effective, NodeId, Stream, StreamId, View};
use headwater_node_policy::Ownership;
use headwater_node_protocol::offset::Lineage;
use std::sync::Arc;

/// The stream that a request addresses.
#[derive(Clone)]
pub(crate) struct Target {
    /// Its id.
    pub id: StreamId,
    /// Its name.
    pub name: Arc<str>,
    /// Its offset lineage.
    pub lineage: Lineage,
    /// Its content type.
    pub content_type: Arc<str>,
    /// The index of the view in which it was found.
    pub index: u64,
}

impl Target {
    /// Finds a stream by name.
    pub(crate) fn find(view: &View, name: &str) -> Option<Target> {
        view.stream_by_name(name).map(|stream| Target::of(view, stream))
    }

    /// Describes a stream of `view`.
    pub(crate) fn of(view: &View, stream: &Stream) -> Target {
        let lineage = Lineage::of(view, stream);
        let name = stream.name.clone();
        let content_type = stream.content_type.clone();
        Target { id: stream.id, name, lineage, content_type, index: view.index() }
    }
}

/// Converts ownership to the policy's type.
pub(crate) fn ownership(effective: Effective) -> Ownership {
    match effective {
        Effective::Unregistered => Ownership::Unregistered,
        Effective::Unplaced => Ownership::Unplaced,
        Effective::Placed(node) => Ownership::Placed(node),
        Effective::Opened(session) => Ownership::Opened(session.node),
        Effective::Transferring(t) => Ownership::Transferring { source: t.source, target: t.target },
        Effective::Released(node) => Ownership::Closed(node),
    }
}

/// The one node that can serve the stream now, if there is just one.
pub(crate) fn owner(ownership: Ownership) -> Option<NodeId> {
    match ownership {
        Ownership::Unregistered | Ownership::Unplaced | Ownership::Closed(_) => None,
        Ownership::Placed(node) | Ownership::Opened(node) => Some(node),
        Ownership::Transferring { target, .. } => Some(target),
    }
}

/// The [`owner`] of a stream in a view.
pub(crate) fn owner_of(view: &View, stream: StreamId) -> Option<NodeId> {
    owner(ownership(view.effective(view.stream(stream)?)))
}
