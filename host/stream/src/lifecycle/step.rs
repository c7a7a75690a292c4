//! Decides from a metadata view what a node must do to serve a stream. Pure; `acquire` executes the steps.

use headwater_node_metadata::decision::Trigger;
use headwater_node_metadata::{
    Effective, Node, NodeId, Ownership, Position, Session, Stream, StreamEpoch, StreamId, View,
};

/// The next thing to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The view has no such stream.
    Absent,
    /// It is deleted and kept for its forks.
    Deleted,
    /// This session already owns it at this epoch: load it.
    Load(StreamEpoch),
    /// Open it, expecting this epoch.
    Open(StreamEpoch),
    /// Request placement.
    Place,
    /// It is being transferred here, and the source has not released it yet.
    WaitForTransfer,
    /// Its previous owner is not recovered yet.
    WaitForRecovery(Session),
    /// Records were lost from this position on. It is read from its objects and never opened.
    Damaged(Position),
    /// Another node owns it.
    Moved(NodeId),
}

/// The session's next step towards serving the stream.
pub(crate) fn next(view: &View, id: StreamId, session: Session) -> Step {
    let Some(stream) = view.stream(id) else { return Step::Absent };
    if stream.deleted {
        return Step::Deleted;
    }

    let unrecovered = view.waits_for_recovery(stream);
    if stream.ownership == Ownership::Opened(session) && unrecovered.is_none() {
        return Step::Load(stream.epoch);
    }

    let open = match unrecovered {
        Some(ended) => Step::WaitForRecovery(ended),
        None if stream.damaged => Step::Damaged(stream.end),
        None => Step::Open(stream.epoch),
    };
    let can_open = unrecovered.is_none() && !stream.damaged;

    match view.effective(stream) {
        Effective::Unregistered => Step::Absent,
        effective if can_open && has_to_be_placed(view, effective, session.node) => Step::Place,
        Effective::Placed(node) if node == session.node => open,
        Effective::Placed(node) => Step::Moved(node),
        Effective::Opened(other) => Step::Moved(other.node),
        Effective::Transferring(transfer) if transfer.target != session.node => Step::Moved(transfer.target),
        Effective::Transferring(_) => match stream.ownership {
            Ownership::Opened(_) if unrecovered.is_none() => Step::WaitForTransfer,
            _ => open,
        },
        Effective::Unplaced | Effective::Released(_) => open,
    }
}

/// Whether a stream needs placement before it is opened.
///
/// The receiving node opens a released stream directly if the default policy has no other candidate to choose. It
/// also does if there are no candidates, unless the policy is enforced. A custom policy is always consulted.
pub fn has_to_be_placed(view: &View, effective: Effective, here: NodeId) -> bool {
    match effective {
        Effective::Unplaced => true,
        Effective::Released(_) if view.is_enforced() => {
            // Planted bug: see tests/simulation/workloads/planted.rs.
            headwater_node_env::fail_point_blocking!("bug.revive_unchecked", {
                return false;
            });
            true
        }
        Effective::Released(_) => {
            view.has_candidate() && !(has_default_policy(view) && is_only_candidate(view, here))
        }
        _ => false,
    }
}

/// Whether the policy only balances, so that any node with slots is a valid owner.
fn has_default_policy(view: &View) -> bool {
    !view.is_enforced() && view.active_policy().policy.decides_natively()
}

/// Whether a stream is released and not open again, and `here` would be a valid owner without the policy's choice.
pub fn may_revive(view: &View, stream: &Stream, here: NodeId) -> bool {
    let is_released = match stream.ownership {
        Ownership::Placed(_) => {
            let trigger = view.history(stream.id).last().map(|event| event.trigger);
            matches!(trigger, Some(Trigger::Revival | Trigger::Failover))
        }
        _ => matches!(view.effective(stream), Effective::Released(_)),
    };
    is_released && has_default_policy(view) && view.node(here).is_some_and(Node::takes_streams)
}

/// The session that was chosen to reopen a stream, if `here` would be a valid owner too.
pub(crate) fn replaceable_choice(view: &View, stream: &Stream, here: NodeId) -> Option<Session> {
    let Ownership::Placed(chosen) = stream.ownership else { return None };
    // A doubtful node qualifies, because its broken link to the chosen node may be the reason for that grade.
    let is_valid_owner = view.node(here).is_some_and(|node| node.slots > 0 && !node.empties());
    let is_released = stream.epoch > StreamEpoch(0) && !stream.damaged;
    if chosen != here && is_valid_owner && is_released && has_default_policy(view) {
        return view.session_of(chosen);
    }
    None
}

/// Whether placing a stream can only choose `here`, so that `Open` need not wait for the result.
pub(crate) fn is_only_choice(view: &View, stream: &Stream, here: NodeId) -> bool {
    stream.ownership == Ownership::Unplaced
        && stream.transfer.is_none()
        && !stream.deleted
        && !stream.damaged
        && is_only_candidate(view, here)
}

/// Whether a policy can neither choose another node than `here` nor refuse a stream.
pub(crate) fn is_only_candidate(view: &View, here: NodeId) -> bool {
    let candidates = view.registered_nodes().filter(|node| node.takes_streams()).map(|node| node.id);
    !view.is_enforced() && candidates.eq([here])
}

#[cfg(test)]
#[path = "step_test.rs"]
mod tests;
