//! The disk space that it takes to replace a member's metadata.

use crate::error::Fatal;
use crate::fatal::FatalCell;
use std::fmt::Display;

/// The free space for a received snapshot and for the engine that is filled from it, whose pages have some slack.
pub fn space_to_replace(metadata_bytes: u64) -> u64 {
    metadata_bytes.saturating_mul(5) / 2
}

/// Why a state could not be fetched from a peer or the archive.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The peer or the store failed.
    #[error("{0}")]
    Source(String),
    /// This node could not store what it received.
    #[error("{0}")]
    Local(String),
    /// The local log does not reach back to the state.
    #[error("log entries after the fetched state were purged")]
    Purged,
}

impl FetchError {
    /// The full disk of a peer or a database gives the same text.
    pub(crate) fn is_local_disk_full(&self) -> bool {
        matches!(self, FetchError::Local(error) if is_full(error))
    }
}

impl From<String> for FetchError {
    fn from(error: String) -> FetchError {
        FetchError::Source(error)
    }
}

/// Errors of the engine reach their callers as text.
fn is_full(error: &impl Display) -> bool {
    let text = error.to_string().to_lowercase();
    ["no space left", "no storage space", "quota exceeded"].iter().any(|cause| text.contains(cause))
}

/// Adds the space that is needed to the error of a full disk.
pub(crate) fn explain(error: impl Display, metadata_bytes: u64) -> String {
    if !is_full(&error) {
        return error.to_string();
    }
    let needed = space_to_replace(metadata_bytes).div_ceil(1 << 20).max(1);
    format!(
        "cannot store the metadata: {error}. The data directory needs at least {needed} MiB of free space: enlarge \
         the volume of --data"
    )
}

/// Stops the node if its disk is full, before Raft reports that with a dump of its state.
pub(crate) fn stop_if_full(fatal: &FatalCell, error: &impl Display, metadata_bytes: u64) {
    if is_full(error) {
        let failure = Fatal::Disk(explain(error, metadata_bytes));
        fatal.report(failure.clone());
        headwater_node_env::task::exit_node(&failure.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::FetchError;

    #[test]
    fn only_a_local_error_shows_a_full_disk() {
        for text in ["No space left on device (os error 28)", "Disk quota exceeded (os error 122)"] {
            assert!(FetchError::Local(text.to_owned()).is_local_disk_full());
            assert!(!FetchError::Source(text.to_owned()).is_local_disk_full());
        }
        assert!(!FetchError::Local("Input/output error".to_owned()).is_local_disk_full());
    }
}
