//! One attempt to start a node. `stages` runs these in order, and `crate::process` decides whether another attempt
//! follows. See "One start" in `ARCHITECTURE.md`.
//!
//! 1. `peer_address` finds the address of a container.
//! 2. `listeners` opens the client and admin ports, so that operators can see what the node waits for.
//! 3. `standby` records the attempt for the other containers. Between two attempts, it waits while one of them serves.
//! 4. `directory` gathers the facts, lets `decision` choose, and prepares the data directory: by `bootstrap`, by a
//!    restore, or not at all. `space` first checks that the disk is large enough, and `policy` that the policy loads.
//! 5. `stages` starts Raft and builds the components, unless `omitted_auth` finds that the cluster requires tokens.
//! 6. `resume` checks the directory of a sole voter. `crate::serving` calls it before the first session.
//! 7. `takeover` limits the time in which the node depends on its predecessor.

mod bootstrap;
mod decision;
mod directory;
mod listeners;
pub(crate) mod omitted_auth;
mod peer_address;
pub(crate) mod policy;
pub(crate) mod resume;
pub(crate) mod space;
mod stages;
pub(crate) mod standby;
pub(crate) mod takeover;

pub use bootstrap::BootstrapError;
pub(crate) use decision::RetryReason;
pub use stages::start;
pub(crate) use stages::{run_stages, stand_by};

use crate::NodeError;
use anyhow::anyhow;

/// How a node has started. The stages after `directory` follow this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// With the state in its directory.
    Resume {
        /// That state is from a restore, and no node has run with it.
        is_restored: bool,
    },
    /// As the first node of a new cluster.
    Bootstrap,
    /// As a new member.
    Join,
    /// By joining its predecessor, in order to replace it.
    TakeOver,
    /// From the archive, or from an empty state if the store was empty.
    Restore,
}

impl Start {
    /// Whether the node is the only voter of a generation that has never had a leader.
    pub(crate) fn is_restored(self) -> bool {
        matches!(self, Start::Restore | Start::Resume { is_restored: true })
    }
}

/// Why an attempt to start has failed.
pub(crate) enum StartFailure {
    /// No further attempt can succeed.
    Failed(NodeError),
    /// Another process has started or answered since this one decided to restore.
    Preempted,
    /// Starts like this one keep failing, so it leaves the service to another process for now.
    Held(standby::Hold),
    /// A standby could not serve either, so it keeps standing by.
    Declined(NodeError),
    /// Another attempt can do without the data directory.
    Retry(RetryReason, NodeError),
}

impl<E: Into<NodeError>> From<E> for StartFailure {
    fn from(error: E) -> StartFailure {
        StartFailure::Failed(error.into())
    }
}

impl StartFailure {
    pub(crate) fn into_error(self) -> NodeError {
        match self {
            StartFailure::Failed(error) | StartFailure::Declined(error) | StartFailure::Retry(_, error) => {
                error
            }
            StartFailure::Preempted => {
                NodeError::NotRestored(anyhow!("another process has restored it first"))
            }
            StartFailure::Held(hold) => {
                NodeError::NotRestored(anyhow!("the last {} starts have failed", hold.failures))
            }
        }
    }
}
