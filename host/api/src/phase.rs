//! Lifecycle phases of a node.

use crate::Exit;
use headwater_metadata::Session;
use std::fmt;

/// Where a node is in its life.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It waits for the metadata log.
    Registering,
    /// Its session is over, and it waits until the shared store takes something from it.
    Probing,
    /// It serves.
    Serving(Session),
    /// It flushes and closes its streams.
    Draining,
    /// Its session is over, and it does not get another one.
    Ended(Exit),
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Phase::Registering => "the node is not registered yet: it waits for the metadata log",
            Phase::Probing => "the node has no session: it waits until the shared store takes what it writes",
            Phase::Serving(_) => "the node serves",
            Phase::Draining => "the node is stopping",
            Phase::Ended(_) => "the node's session has ended",
        })
    }
}
