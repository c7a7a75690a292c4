//! Lifecycle phases of a node.

use crate::Exit;
use headwater_node_metadata::Session;
use std::fmt;

/// The lifecycle phase of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Waiting for the metadata log.
    Registering,
    /// The session has ended. Waiting for the shared store to accept a write.
    Probing,
    /// Waiting until the cluster can be raised to a version that this build serves.
    Raising {
        /// What prevents that.
        cause: String,
        /// What an operator can do.
        remedy: String,
    },
    /// Serving requests.
    Serving(Session),
    /// Flushing and releasing streams before shutdown.
    Draining,
    /// The session has ended and the node will not register again.
    Ended(Exit),
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Phase::Registering => "the node is not registered yet: waiting for the metadata log",
            Phase::Probing => "the node has no session: waiting for the shared store to accept writes",
            Phase::Raising { cause, remedy } => return write!(f, "{cause}; {remedy}"),
            Phase::Serving(_) => "the node is serving",
            Phase::Draining => "the node is stopping",
            Phase::Ended(_) => "the node's session has ended",
        })
    }
}
