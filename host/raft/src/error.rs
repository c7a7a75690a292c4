//! Error types, one per operation. Messages include the remedy where there is one.

use headwater_node_metadata::snapshot::DecodeError as SnapshotError;
use headwater_node_metadata::{NodeId, Rejection, RetiredBy};
use headwater_node_transport::{ClusterId, PeerError};
use std::io;
use std::path::PathBuf;

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirError {
    /// Another process holds its lock.
    #[error("the data directory {path} is in use by another process", path = .0.display())]
    InUse(PathBuf),
    /// A file system operation failed.
    #[error("{path}: {error}", path = .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// It belongs to another node.
    #[error(
        "the data directory {path} belongs to node {found}, this is node {wanted}: give each node a directory of its own",
        path = .path.display()
    )]
    ForeignNode {
        /// The directory.
        path: PathBuf,
        /// The node id in the directory.
        found: NodeId,
        /// The node id of this process.
        wanted: NodeId,
    },
    /// It belongs to another cluster.
    #[error(
        "the data directory {path} belongs to cluster {found}, not to {wanted}",
        path = .path.display()
    )]
    ForeignCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster id in the directory.
        found: ClusterId,
        /// The cluster id of the store or the peers.
        wanted: ClusterId,
    },
    /// A file is damaged, missing, or from another directory.
    #[error(
        "{path}: {why}. This member has lost Raft state and must not vote. If a majority of voters is \
         running without it, restart with an empty --data directory: the node rejoins as a new member under \
         its node id. Otherwise, and always with one or two voters, keep the directory: a cluster needs a \
         majority of its voters' directories. Without one, `headwater restore` rebuilds a finalized cluster \
         from the store",
        path = .path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// The file is intact but was written by a different version.
    #[error(
        "{path}: {why}. Nothing is damaged: start the version of headwater that wrote it, and leave the \
         data directory as it is. It may hold the only metadata for the records in the store",
        path = .path.display()
    )]
    OtherVersion {
        /// The file.
        path: PathBuf,
        /// Its version and this program's.
        why: String,
    },
}

/// Why stored or received bytes cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    /// The bytes are corrupt.
    #[error("{0}")]
    Damaged(String),
    /// The bytes are intact but have a different format version. The text names both versions.
    #[error("{0}")]
    OtherVersion(String),
}

impl DecodeError {
    /// Prefixes the message with context.
    pub(crate) fn of(self, what: impl std::fmt::Display) -> DecodeError {
        match self {
            DecodeError::Damaged(why) => DecodeError::Damaged(format!("{what}: {why}")),
            DecodeError::OtherVersion(why) => DecodeError::OtherVersion(format!("{what}: {why}")),
        }
    }
}

impl From<String> for DecodeError {
    fn from(why: String) -> DecodeError {
        DecodeError::Damaged(why)
    }
}

impl From<&str> for DecodeError {
    fn from(why: &str) -> DecodeError {
        DecodeError::Damaged(why.to_owned())
    }
}

impl From<DecodeError> for String {
    fn from(error: DecodeError) -> String {
        error.to_string()
    }
}

impl From<SnapshotError> for DecodeError {
    fn from(error: SnapshotError) -> DecodeError {
        match error {
            SnapshotError::Version { .. } => DecodeError::OtherVersion(error.to_string()),
            _ => DecodeError::Damaged(error.to_string()),
        }
    }
}

impl DirError {
    pub(crate) fn io(path: impl Into<PathBuf>, error: io::Error) -> DirError {
        DirError::Io { path: path.into(), error }
    }

    pub(crate) fn damaged(path: impl Into<PathBuf>, why: impl Into<String>) -> DirError {
        DirError::Damaged { path: path.into(), why: why.into() }
    }

    pub(crate) fn decode(path: impl Into<PathBuf>, why: DecodeError) -> DirError {
        match why {
            DecodeError::Damaged(why) => DirError::damaged(path, why),
            DecodeError::OtherVersion(why) => DirError::OtherVersion { path: path.into(), why },
        }
    }
}

/// Why the metadata log did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory.
    #[error(transparent)]
    Dir(#[from] DirError),
    /// The peer listener.
    #[error("peer listener: {0}")]
    Listen(io::Error),
    /// Joining timed out.
    #[error("cannot join the cluster: {0}")]
    Join(String),
    /// The cluster permanently rejected this node.
    #[error("the cluster rejected this node: {0}")]
    Refused(String),
    /// Another process is running as this directory's member.
    #[error(
        "the data directory is a copy of one in use by the process with peer address {0}. Stop that \
         process first, or start this one with an empty --data directory"
    )]
    Copied(String),
    /// The directory is new and no peer address is known.
    #[error("the data directory is new and belongs to no cluster: name a node to join")]
    NothingToJoin,
    /// Raft failed to start.
    #[error("raft: {0}")]
    Raft(String),
    /// This directory bootstrapped the cluster but has none of the later log.
    #[error(transparent)]
    Behind(Behind),
    /// The member stopped before it had joined.
    #[error(transparent)]
    Stopped(#[from] Fatal),
}

/// The local log is behind the watermark in the store, and no member with a longer log is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the local metadata log ends at entry {own}, but the store records entry {reached}: the data \
     directory is an older copy, or the nodes with newer entries are down. Nothing is served, recovered \
     or deleted until you start one of them or put the newest data directory back"
)]
pub struct Behind {
    /// Last local log index.
    pub own: u64,
    /// Log index recorded in the store.
    pub reached: u64,
}

impl Behind {
    /// The remedy once it is certain that no node has the newer entries.
    pub const LAST_RESORT: &str = "if the newest data directory is lost, run `headwater restore`. A cluster that was \
        never finalized has no archive to restore: delete everything under `reached/` in the store and restart to \
        continue without the later entries";
}

/// Why a session did not start.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RegisterError {
    /// The state machine rejected the registration.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// Timed out. The registration is safe to retry.
    #[error("metadata write failed: {0}")]
    Unavailable(String),
    /// The member has stopped.
    #[error("the raft member has stopped: {0}")]
    Stopped(String),
}

/// Why a command has no outcome.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// This process has no session (yet).
    #[error("the node has not registered with the cluster yet; retry when it is ready")]
    NoSession,
    /// The command was not proposed and never will be.
    #[error("metadata write failed: {0}")]
    Unavailable(String),
    /// The command was proposed, but its outcome is unknown. It may still apply later.
    #[error("metadata write timed out; the outcome is unknown")]
    Unknown,
    /// The session has ended. The outcome is unknown unless the local view has it.
    #[error("the node {} during the request; retry it", describe_end(*.0))]
    SessionEnded(RetiredBy),
    /// The command is too large for a log entry.
    #[error("command of {size} bytes exceeds the log entry limit of {limit} bytes")]
    TooLarge {
        /// Encoded size.
        size: usize,
        /// The limit.
        limit: usize,
    },
    /// The member has stopped.
    #[error("the raft member has stopped: {0}")]
    Stopped(String),
}

/// A linearizable read failed or timed out.
#[derive(Clone, Debug, thiserror::Error)]
#[error("linearizable metadata read failed: {0}")]
pub struct Unavailable(pub String);

/// Why the member has stopped permanently. The process must exit.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Fatal {
    /// The local disk failed. A failed flush is never retried.
    #[error("the local disk failed: {0}")]
    Disk(String),
    /// Raft stopped for another reason.
    #[error("raft stopped: {0}")]
    Raft(String),
    /// Another version wrote an entry or snapshot that this one cannot read. Skipping it would fork the state.
    #[error(
        "cannot decode data from the leader ({0}); it was written by another version: install that \
         version here and restart with the same data directory"
    )]
    Version(String),
    /// The fencing state differs from the majority's, or from the one that the operator chose.
    #[error(
        "this node's metadata state diverged from the cluster at log index {0}. Restart it to fetch the \
         cluster's state before it serves; if this recurs, check the machine's memory and CPU"
    )]
    Differs(u64),
    /// A later process runs as this directory's member, for example from a copy of the directory.
    #[error("this member was replaced by a later process, started with a copy of the data directory")]
    PlaceTaken,
    /// An entry with this session's sequence number had different contents: another process uses the same
    /// session.
    #[error("another process is using this session: {0}")]
    Cloned(String),
}

fn describe_end(why: RetiredBy) -> &'static str {
    match why {
        RetiredBy::Silent => "was evicted for missed heartbeats",
        RetiredBy::Replaced => "was replaced by a later process",
        RetiredBy::Evicted => "was evicted or shut down",
    }
}

/// Why a request to the leader failed. Clients see this, so it must not quote an internal address.
pub(crate) fn leader_failure(error: PeerError) -> String {
    tracing::debug!(%error, "request to the leader failed");
    match error {
        PeerError::Refused { why, .. } => format!("the leader rejected the request: {why}"),
        _ => "the leader is unreachable".to_owned(),
    }
}
