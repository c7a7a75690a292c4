//! Errors of the archive.

use headwater_node_raft::FetchError;
use headwater_node_store::StoreError;
use object_store::path::Path;

/// The one operation that does not involve the store.
const SCRATCH: &str = "keep the metadata on the local disk";

/// Why the archive cannot be read or extended.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ArchiveError {
    /// A store request failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Nothing was ever archived.
    #[error(
        "the store has no metadata archive under {0}. A cluster at version 14 has none: only the nodes' data \
         directories hold its metadata. Start this release on them, which begins the archive"
    )]
    Absent(Path),
    /// A required object does not exist.
    #[error("the metadata archive is incomplete: {0} is missing")]
    Missing(Path),
    /// An object is corrupt.
    #[error("archive object {object} is damaged: {reason}")]
    Damaged {
        /// Its key.
        object: Path,
        /// The cause.
        reason: String,
    },
    /// An object is intact, but a later release wrote it.
    #[error("archive object {object} has an unsupported version ({reason}); use the release that wrote it")]
    UnsupportedVersion {
        /// Its key.
        object: Path,
        /// The mismatch.
        reason: String,
    },
    /// A restore has ended this archive.
    #[error(
        "`headwater restore` has replaced this cluster. Use an empty --data directory to join the restored \
         cluster, or rerun the restore if it was interrupted"
    )]
    Superseded,
    /// Another process of the only voter has continued the archive.
    #[error("another process has continued the cluster with a copy of this data directory")]
    Rival,
    /// The Raft log no longer has an entry that was committed and archived.
    #[error(
        "the Raft log has lost committed entry {0}, probably because a data directory was replaced with an old \
         copy. Stop all nodes and run `headwater restore`"
    )]
    LogReverted(u64),
    /// The archive no longer reaches an entry that it had.
    #[error(
        "the store has gone back in time: its archive no longer has log entry {0}. Stop all nodes, and bring back \
         its latest state or run `headwater restore --older-copy`"
    )]
    StoreReverted(u64),
}

impl From<ArchiveError> for FetchError {
    fn from(error: ArchiveError) -> FetchError {
        match &error {
            ArchiveError::Store(StoreError::Failed { what, .. }) if what == SCRATCH => {
                FetchError::Local(error.to_string())
            }
            _ => FetchError::Source(error.to_string()),
        }
    }
}

impl ArchiveError {
    pub(crate) fn damaged(object: &Path, reason: impl ToString) -> ArchiveError {
        ArchiveError::Damaged { object: object.clone(), reason: reason.to_string() }
    }

    pub(crate) fn scratch(error: std::io::Error) -> ArchiveError {
        let reason = format!("{error}; free space there, or for a command, set TMPDIR to another directory");
        ArchiveError::Store(StoreError::Failed { what: SCRATCH.to_owned(), reason })
    }

    pub(crate) fn unsupported(object: &Path, reason: impl ToString) -> ArchiveError {
        ArchiveError::UnsupportedVersion { object: object.clone(), reason: reason.to_string() }
    }
}
