//! The refusals whose remedy depends on how the cluster is deployed.

use std::fmt;

/// An old node, or its data directory, is in the way of a restore.
#[derive(Debug)]
pub struct RestoreBlocked {
    pub(super) cause: String,
    /// A sentence for an operator who runs the processes by hand.
    pub(super) remedy: &'static str,
}

impl RestoreBlocked {
    /// What is in the way, without the remedy.
    pub fn cause(&self) -> &str {
        &self.cause
    }
}

impl fmt::Display for RestoreBlocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}", self.cause, self.remedy)
    }
}

impl std::error::Error for RestoreBlocked {}
