//! Process exit codes.

use std::process::ExitCode;

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Success.
    Done = 0,
    /// An error, reported on stderr.
    Error = 1,
    /// Invalid command line.
    Usage = 2,
    /// A newer process registered with the same node id.
    Replaced = 3,
    /// The session was evicted or sealed, or the node was removed, and it may not register again, or the cluster was restored.
    Fenced = 4,
    /// The node's state has diverged from the cluster's, or a dry run has found that a file of settings differs.
    Differs = 5,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}
