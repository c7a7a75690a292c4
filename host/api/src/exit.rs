//! How the process ends: the exit codes, each said once.

use std::process::ExitCode;

/// The outcome of a command, as a script sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Done.
    Done = 0,
    /// An error, told on stderr.
    Error = 1,
    /// The command line was wrong.
    Usage = 2,
    /// A later process of the same node id registered.
    Replaced = 3,
    /// The session was evicted or sealed, and may not register again.
    Fenced = 4,
    /// The node's state is not the cluster's.
    Differs = 5,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}
