//! The transfers of drains and rebalances, and the streams that a drain has yet to move. Pure.

use headwater_node_metadata::{NodeId, Stream, StreamEpoch, StreamId, View};
use std::sync::Arc;

/// A planned transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The stream.
    pub stream: StreamId,
    /// Its name, for display.
    pub name: Arc<str>,
    /// Its epoch.
    pub epoch: StreamEpoch,
    /// The current owner.
    pub source: NodeId,
    /// The new owner.
    pub target: NodeId,
}

impl Move {
    pub(crate) fn of(stream: &Stream, source: NodeId, target: NodeId) -> Move {
        Move { stream: stream.id, name: stream.name.clone(), epoch: stream.epoch, source, target }
    }
}

/// The streams that remain on a draining node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remaining {
    /// Total remaining streams.
    pub left: u64,
    /// Those with a pending transfer.
    pub moving: u64,
    /// Those open in a retired session that awaits recovery.
    pub recovering: u64,
    /// Those that no node can accept.
    pub without_candidate: u64,
}

/// Counts a draining node's remaining streams by what they are waiting for.
pub fn left(view: &View, node: NodeId) -> Remaining {
    let assigned = view.assigned(node);
    // Streams placed on a node without a session are placed again on their next request.
    let placed = if view.session_of(node).is_some() { assigned.placed } else { 0 };
    let left = placed + assigned.opened;
    let ended = view.unrecovered().filter(|ended| ended.session.node == node);
    let recovering = ended.map(|ended| view.open_count(ended.session)).sum();
    let waiting = |id: &StreamId| view.stream(*id).is_some_and(|it| view.waits_for_recovery(it).is_none());
    let moving = view.leaving(node).filter(waiting).count() as u64;
    let without_candidate =
        if view.gives_away(node) { 0 } else { left.saturating_sub(moving).saturating_sub(recovering) };
    Remaining { left, moving, recovering, without_candidate }
}

#[cfg(test)]
#[path = "assignment_test.rs"]
mod tests;
