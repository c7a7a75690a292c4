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
    /// Start of a node's process: wall clock in milliseconds since 1970.
    Epoch
}
number! {
    /// Id of a stream. Given out in order, never twice.
    StreamId
}
number! {
    /// Id of a subscription. Given out in order, never twice.
    SubscriptionId
}
number! {
    /// How often a stream was opened; 0 means never.
    StreamEpoch
}
number! {
    /// A place in a stream: the number of stored bytes before it. Never reset, also not by trimming.
    Position
}
number! {
    /// Sequence number in the write-ahead log of one session, from 0.
    WalSeq
}

/// One process of a node: the node's id with the epoch of its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Session {
    /// The node.
    pub node: NodeId,
    /// The start of its process.
    pub epoch: Epoch,
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.node, self.epoch)
    }
}

/// A committed entry of the metadata log. Of two of them the greater one is the later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPoint {
    /// The term in which it was proposed.
    pub term: u64,
    /// The log index.
    pub index: u64,
}

/// SHA-256 of something; displayed as hex.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Stands for the built-in rule where a policy is named. No component has it: SHA-256 of nothing known
    /// is all zeros.
    pub const BUILTIN: Digest = Digest([0; 32]);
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
    /// Chosen, not open.
    Placed(NodeId),
    /// Being served.
    Opened(Session),
    /// Flushed and released by this node; any node may reopen it. Unrelated to `Stream-Closed`.
    Closed(NodeId),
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

/// When a stream ends by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// Never.
    #[default]
    Never,
    /// This many seconds after its last touch.
    Ttl(u64),
    /// At this moment, milliseconds since 1970.
    At(u64),
}

/// How much of a stream is kept. What goes is what is over by every limit that is set, in pieces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// What is older than this many seconds goes.
    pub age: Option<u64>,
    /// What is further than this many bytes from the end goes.
    pub bytes: Option<u64>,
}

/// A contiguous piece of one stream inside one data object, byte for byte as readers get it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Position of the first byte.
    pub start: Position,
    /// Position after the last byte.
    pub end: Position,
    /// Where the bytes are.
    pub object: ObjectKey,
    /// Offset of the first byte in the object.
    pub offset: u64,
    /// CRC-32C of the bytes.
    pub crc: u32,
    /// When they were stored, seconds since 1970: nothing in the run is newer.
    pub written: u32,
}

impl Run {
    /// How many bytes it has.
    pub fn bytes(&self) -> u64 {
        // A snapshot that is damaged may say anything.
        self.end.0.saturating_sub(self.start.0)
    }
}

/// Where a stream's checkpoint (producers and whatever else its owner must remember) is stored:
/// a range of a data object, written with the run that it belongs to.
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
    /// Everything before this position is the source's.
    pub at: Position,
}

/// A registered stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    /// Its id.
    pub id: StreamId,
    /// The URL path, percent-encoded as the client sent it, with the leading slash.
    pub name: Arc<str>,
    /// Content type as given at creation.
    pub content_type: Arc<str>,
    /// Milliseconds since 1970.
    pub created_ms: u64,
    /// When it ends by itself.
    pub expiry: Expiry,
    /// The last touch known to the metadata, milliseconds since 1970.
    pub touched_ms: u64,
    /// Who has it.
    pub ownership: Ownership,
    /// How often it was opened.
    pub epoch: StreamEpoch,
    /// A pending transfer.
    pub transfer: Option<Transfer>,
    /// First position that is still kept.
    pub start: Position,
    /// Committed end.
    pub end: Position,
    /// No more appends, for ever: the protocol's `Stream-Closed`. The end is final once committed.
    pub eof: bool,
    /// Committed runs, contiguous from `start` (or from the fork's position) to `end`. Before `start` there
    /// are those that forks need.
    pub runs: Runs,
    /// What the owner must remember, as of `end`.
    pub checkpoint: Option<Checkpoint>,
    /// Recovery found a gap: readable up to `end`, with no appends until an operator accepts the loss.
    pub damaged: bool,
    /// Offset lineage: the stream's own id, or a fresh id after a loss. Offsets of lost records therefore
    /// differ from those of their replacements.
    pub offsets: StreamId,
    /// Positions where records were lost, in order, each with the offset lineage up to there.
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
    /// Capacity weight; 0 takes nothing.
    pub slots: u32,
    /// Free labels.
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
    /// Append files in the session's folder, sealed by a rename of the folder.
    Files,
}

/// Identity of a data directory's lock: the same lock can be held by one process at a time.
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
    /// Appends a second.
    pub appends: u64,
    /// Bytes a second that they bring.
    pub bytes: u64,
    /// Streams that are open.
    pub open: u64,
    /// Memory of the process in bytes.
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

/// Alias of [`WalFormat`].
pub use WalFormat as WalForm;
