//! Resolves a stream name in a metadata view.

use headwater_node_metadata::{Stream, StreamId, View};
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
