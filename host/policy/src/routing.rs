//! Routing: the types of a decision and the native rule.

mod action;
mod active;
mod cache;
mod call;
mod classes;
mod clients;
mod pool;
mod recent;
mod replay;
mod request;
mod sample;
mod trial;

pub use action::Action;
pub(crate) use action::validate_action;
pub use active::RouteOutcome;
pub(crate) use call::call;
pub use classes::{
    ClassDecision, ClassFilter, ClassKey, ClassReport, Network, RECENT_REQUESTS, RequestClass, RouteVerdict,
    ShadowVerdict,
};
pub(crate) use classes::{RequestClasses, Routed, ShadowClasses};
pub(crate) use pool::Pool;
pub use replay::RouteReplay;
pub(crate) use request::{RequestData, check_headers};
pub use request::{RequestSource, RouteRequest, normalize_host};
pub use sample::SampledRequest;

use headwater_node_metadata::NodeId;
use serde::{Deserialize, Serialize};

/// The operation that a request performs on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Operation {
    /// Create it.
    Create,
    /// Append to it, or close it.
    Append,
    /// Read the available data.
    Read,
    /// Read and wait for more.
    Tail,
    /// Get the stream's state.
    Inspect,
    /// Delete it.
    Delete,
}

impl Operation {
    /// All operations.
    pub const ALL: [Operation; 6] = [
        Operation::Create,
        Operation::Append,
        Operation::Read,
        Operation::Tail,
        Operation::Inspect,
        Operation::Delete,
    ];

    /// Its name in rules and reports.
    pub fn as_str(self) -> &'static str {
        match self {
            Operation::Create => "create",
            Operation::Append => "append",
            Operation::Read => "read",
            Operation::Tail => "tail",
            Operation::Inspect => "inspect",
            Operation::Delete => "delete",
        }
    }
}

/// A stream's ownership in the routing node's view, which may be slightly stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// The name is not registered.
    Unregistered,
    /// Created but not placed.
    Unplaced,
    /// Chosen, not open.
    Placed(NodeId),
    /// Being served.
    Opened(NodeId),
    /// Being transferred.
    Transferring {
        /// The current owner.
        source: NodeId,
        /// The next owner.
        target: NodeId,
    },
    /// Released by this node.
    Closed(NodeId),
}

/// Where a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Serve it here.
    Here,
    /// Respond with 307 and this node's address.
    Redirect(NodeId),
    /// Forward it to this node.
    Forward(NodeId),
}

/// The rule that applies when no policy decides. A pending transfer routes to its target, a placed or open
/// stream to its owner, and anything else to this node.
pub fn native_route(here: NodeId, ownership: Ownership) -> Decision {
    let owner = match ownership {
        Ownership::Unregistered | Ownership::Unplaced | Ownership::Closed(_) => return Decision::Here,
        Ownership::Placed(node) | Ownership::Opened(node) => node,
        Ownership::Transferring { target, .. } => target,
    };
    if owner == here { Decision::Here } else { Decision::Redirect(owner) }
}

/// Whether a routing call may see memory left by earlier calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Memory {
    /// Use any pooled instance, which is cheapest.
    Kept,
    /// Use a fresh instance, which gives the same result on every node.
    Empty,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn native_rule_follows_ownership() {
        let here = NodeId(1);
        let other = NodeId(2);
        let cases = [
            (Ownership::Unregistered, Decision::Here),
            (Ownership::Unplaced, Decision::Here),
            (Ownership::Closed(other), Decision::Here),
            (Ownership::Placed(here), Decision::Here),
            (Ownership::Placed(other), Decision::Redirect(other)),
            (Ownership::Opened(here), Decision::Here),
            (Ownership::Opened(other), Decision::Redirect(other)),
            (Ownership::Transferring { source: here, target: other }, Decision::Redirect(other)),
            (Ownership::Transferring { source: other, target: here }, Decision::Here),
        ];
        for (ownership, expected) in cases {
            assert_eq!(native_route(here, ownership), expected, "{ownership:?}");
        }
    }
}
