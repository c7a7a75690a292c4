//! The result of a routing call in either interface version.

use super::Decision;
use crate::counters::Cause;
use headwater_node_metadata::NodeId;
use std::fmt;
use std::sync::Arc;

/// What to do with a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Serve it, forward it or redirect it to a default address.
    Route(Decision),
    /// Redirect it to a named address of the node.
    RedirectTo(NodeId, Arc<str>),
    /// Respond with this status and reason.
    Reject(u16, Arc<str>),
}

impl Action {
    /// Where the request is handled. A rejection is handled locally.
    pub fn decision(&self) -> Decision {
        match self {
            Action::Route(decision) => *decision,
            Action::RedirectTo(node, _) => Decision::Redirect(*node),
            Action::Reject(..) => Decision::Here,
        }
    }

    /// The node that the request is sent to, if any.
    pub fn node(&self) -> Option<NodeId> {
        match self.decision() {
            Decision::Here => None,
            Decision::Redirect(node) | Decision::Forward(node) => Some(node),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Route(decision) => write!(f, "{decision:?}"),
            Action::RedirectTo(node, name) => write!(f, "Redirect({node:?}, {name:?})"),
            Action::Reject(status, reason) => write!(f, "Reject({status}, {reason:?})"),
        }
    }
}

/// Fails for a redirect or forward to an unknown node or to this node.
pub(crate) fn validate_action(
    action: Action,
    here: NodeId,
    is_node: impl Fn(NodeId) -> bool,
) -> Result<Action, Cause> {
    match action.node() {
        Some(node) if node == here || !is_node(node) => Err(Cause::Nonsense),
        _ => Ok(action),
    }
}
