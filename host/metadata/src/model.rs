//! Core data types: ids, streams, nodes, sessions and runs.
//!
//! Plain data only. Commands are in `command.rs`, storage in `state.rs` and queries in `view.rs`.

use crate::runs::Runs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of segments in a stream name. Every commit looks up subscriptions for each segment.
pub const MAX_SEGMENTS: usize = 32;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// Stable id of a node, chosen by the operator, unique in its cluster.
    NodeId
}
number! {
    /// The start time of a node's process, in Unix milliseconds.
    Epoch
}
number! {
    /// Id of a stream. Assigned in order and never reused.
    StreamId
}
number! {
    /// Id of a subscription. Assigned in order and never reused.
    SubscriptionId
}
number! {
    /// The number of times that a stream has been opened.
    StreamEpoch
}
number! {
    /// A position in a stream: the number of bytes before it. Trimming does not change positions.
    Position
}
number! {
    /// Sequence number in the write-ahead log of one session, from 0.
    WalSeq
}

/// One registration of a node process: a node id and an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Session {
    /// The node.
    pub node: NodeId,
    /// The start time of its process.
    pub epoch: Epoch,
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.node, self.epoch)
    }
}

/// Identifies a committed entry of the metadata log. Later entries compare greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPoint {
    /// The term in which it was proposed.
    pub term: u64,
    /// The log index.
    pub index: u64,
}

/// A SHA-256 digest, displayed as hex.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Identifies the built-in rule in place of a policy. No known input hashes to all zeros, so no component
    /// has this digest.
    pub const BUILTIN: Digest = Digest([0; 32]);

    /// The digest of the default policy's component, *least-ratio*. A test in `headwater-node-policy` checks it.
    pub const LEAST_RATIO: Digest = Digest([
        0x1a, 0x42, 0xc4, 0xa1, 0xaa, 0xb6, 0xbc, 0xf3, 0xf5, 0x4d, 0xaa, 0xae, 0x7e, 0x65, 0x7d, 0x41, 0x18,
        0xa7, 0x06, 0xb3, 0xea, 0x14, 0x4c, 0x06, 0x2e, 0x52, 0x03, 0xa0, 0x1d, 0xce, 0xd0, 0x1a,
    ]);

    /// The default policy of release 0.2.0.
    const LEAST_RATIO_OF_0_2: Digest = Digest([
        0x3f, 0xdc, 0xcb, 0x7b, 0xb1, 0xe4, 0xa0, 0xe4, 0x4a, 0xfe, 0xe5, 0xcc, 0xf6, 0xbd, 0x63, 0xfe, 0xe2,
        0x26, 0x1a, 0xe9, 0x84, 0x1f, 0xb2, 0xc5, 0x03, 0xe2, 0xc3, 0x06, 0x4c, 0x6b, 0xe9, 0xa4,
    ]);

    /// The default policy of releases up to 0.1.7. An upgrade does not replace a stored component.
    const EARLIER_LEAST_RATIO: Digest = Digest([
        0x4b, 0x13, 0xcf, 0x60, 0x71, 0x14, 0x11, 0x02, 0x20, 0x0b, 0x61, 0x09, 0xc1, 0x5a, 0x31, 0xe9, 0x64,
        0x19, 0x13, 0x8f, 0xe5, 0x6d, 0xa5, 0x02, 0xba, 0xa7, 0xc2, 0x2a, 0x95, 0x9b, 0x31, 0xde,
    ]);

    /// The default policies of all releases.
    pub const DEFAULT_POLICIES: [Digest; 3] =
        [Digest::LEAST_RATIO, Digest::LEAST_RATIO_OF_0_2, Digest::EARLIER_LEAST_RATIO];

    /// Whether this is the default policy of any release. It decides like the built-in rule, and keeps no state.
    pub fn is_default_policy(self) -> bool {
        Digest::DEFAULT_POLICIES.contains(&self)
    }

    /// Whether this is the built-in rule or the default policy.
    pub fn decides_natively(self) -> bool {
        self == Digest::BUILTIN || self.is_default_policy()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|b| write!(f, "{b:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Key of a data object in the shared store. The session that wrote it is part of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectKey {
    /// The session that wrote the object.
    pub session: Session,
    /// Number of the object in that session, from 0.
    pub number: u64,
}

/// A stream's ownership state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// Created but not placed.
    Unplaced,
    /// The node was chosen as owner but has not opened the stream yet.
    Placed(NodeId),
    /// The session has the stream open.
    Opened(Session),
    /// Flushed and released by this node; any node may reopen it.
    #[serde(rename = "Closed")]
    Released(NodeId),
    /// The policy refused every candidate. Holds the previous owner.
    Refused(Option<NodeId>),
}

/// A pending transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The current owner.
    pub source: NodeId,
    /// The next owner.
    pub target: NodeId,
}

/// When a stream expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// Never.
    #[default]
    Never,
    /// This many seconds after its last access.
    Ttl(u64),
    /// At this time, in Unix milliseconds.
    At(u64),
}

/// A stream's retention limits. Data that exceeds either limit is trimmed, in whole runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Data older than this many seconds is trimmed.
    pub age: Option<u64>,
    /// Data further than this many bytes from the end is trimmed.
    pub bytes: Option<u64>,
}

/// A contiguous range of one stream in a data object, stored exactly as readers receive it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Position of the first byte.
    pub start: Position,
    /// Position after the last byte.
    pub end: Position,
    /// The object that contains the bytes.
    pub object: ObjectKey,
    /// Offset of the first byte in the object.
    pub offset: u64,
    /// CRC-32C of the bytes.
    pub crc: u32,
    /// When the run was stored, in Unix seconds. No data in it is newer.
    pub written: u32,
}

impl Run {
    /// The size in bytes.
    pub fn bytes(&self) -> u64 {
        // A corrupt snapshot may contain any values.
        self.end.0.saturating_sub(self.start.0)
    }
}

/// The location of a stream's checkpoint, which holds producer state and whatever else its owner must
/// persist. It is a range of a data object, written together with its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The object.
    pub object: ObjectKey,
    /// Offset in the object.
    pub offset: u64,
    /// Length in bytes.
    pub len: u32,
    /// CRC-32C of the bytes.
    pub crc: u32,
}

/// Where a fork begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The stream that it was forked from.
    pub source: StreamId,
    /// Data before this position is inherited from the source.
    pub at: Position,
}

/// A registered stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    /// Its id.
    pub id: StreamId,
    /// The percent-encoded URL path, with the leading slash. Canonical unless the stream was created at
    /// cluster version 14.
    pub name: Arc<str>,
    /// Content type as given at creation.
    pub content_type: Arc<str>,
    /// The creation time, in Unix milliseconds.
    pub created_ms: u64,
    /// When the stream expires.
    pub expiry: Expiry,
    /// The last access recorded in the metadata, in Unix milliseconds.
    pub touched_ms: u64,
    /// The ownership state.
    pub ownership: Ownership,
    /// The number of times that it has been opened.
    pub epoch: StreamEpoch,
    /// A pending transfer.
    pub transfer: Option<Transfer>,
    /// First position that is still kept.
    pub start: Position,
    /// Committed end.
    pub end: Position,
    /// Permanently closed for appends: the protocol's `Stream-Closed`. The end is final once committed.
    pub eof: bool,
    /// Committed runs, contiguous from `start` (or from the fork point) to `end`. Runs before `start` remain
    /// while forks need them.
    pub runs: Runs,
    /// The checkpoint as of `end`. From cluster version 18, it may hold only the changes since earlier ones.
    pub checkpoint: Option<Checkpoint>,
    /// Recovery found a gap: readable up to `end`, with no appends until an operator accepts the loss.
    pub damaged: bool,
    /// Offset lineage: the stream's own id, or a fresh id after a loss, a restore or a restart. Offsets of lost
    /// records therefore differ from those of their replacements.
    pub offsets: StreamId,
    /// Positions where records may have been lost, oldest first, each with the offset lineage up to there.
    pub losses: Vec<(Position, StreamId)>,
    /// Set when this stream is a fork.
    pub fork: Option<Fork>,
    /// Forks that refer to this stream.
    pub forks: u32,
    /// Deleted, but kept because forks refer to it.
    pub deleted: bool,
}

/// The node's registration details.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Base URL that clients reach, without a trailing slash.
    pub address: String,
    /// Capacity weight. A node with 0 slots accepts no streams.
    pub slots: u32,
    /// Arbitrary key-value labels.
    pub labels: BTreeMap<String, String>,
    /// Engine fingerprint: wasmtime's compatibility hash.
    pub engine: Digest,
    /// The newest peer protocol that the process supports.
    pub protocol: u32,
    /// Format of the session's write-ahead log.
    pub wal: WalFormat,
    /// Identity of the data directory's lock.
    pub lock: LockIdentity,
    /// Eviction timeout. A lease lasts a third of it.
    pub evict_after: Duration,
}

/// Format of the session's write-ahead log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WalFormat {
    /// One object for each group commit, sealed by an object.
    Objects,
    /// Append files in the session's directory, sealed by renaming the directory.
    Files,
}

/// Identifies a data directory's lock. Only one process at a time can hold a given lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockIdentity {
    /// The kernel's boot id.
    pub boot: String,
    /// Device of the lock file.
    pub device: u64,
    /// Inode of the lock file.
    pub inode: u64,
}

/// A node's load, reported every few seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// Appends per second.
    pub appends: u64,
    /// Appended bytes per second.
    pub bytes: u64,
    /// Open streams.
    pub open: u64,
    /// Process memory in bytes.
    pub memory: u64,
}

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetiredBy {
    /// A later epoch of the same node registered.
    Replaced,
    /// Evicted by an operator or by its own shutdown.
    Evicted,
    /// Evicted by the leader for missed heartbeats, after its lease expired.
    Silent,
}
