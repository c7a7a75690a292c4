//! A session's write-ahead log (WAL): a sequence of objects, each holding the records that arrived while
//! earlier ones were in flight.
//!
//! Invariant: a record is acknowledged once its object and all earlier ones exist and belong to this session.
//! Objects are created only if absent, and a seal takes the first unused sequence number, so nothing at or
//! after a seal is ever acknowledged.
//!
//! `writer` is the handle and `flusher` its task, and `queue` orders the records between them. `pacer` decides
//! when a group starts. A large record can be stored in a data object first, and is then logged as a pointer.
//! `objects` and `folder` are the backends behind the trait in
//! `log`. `format` encodes groups, and `seal` fences a WAL. `anchor` detects a store that went back in time.
//! `erase` removes what trimming leaves behind.

mod anchor;
mod counters;
pub(crate) mod erase;
mod flusher;
pub(crate) mod folder;
pub(crate) mod format;
mod log;
mod objects;
pub(crate) mod pacer;
mod peek;
mod queue;
mod scan;
pub mod seal;
pub(crate) mod writer;

pub use anchor::reaches;
pub use peek::peek;
pub use writer::{Permit, Ticket, Wal};

use bytes::Bytes;
use headwater_node_metadata::{Position, Run, StreamEpoch, StreamId, WalSeq};
use std::sync::Arc;
use std::time::Duration;

/// The stream of records that hold metadata. No real stream has this id, so to trimming and recovery they look like
/// records of a deleted stream.
pub const METADATA_STREAM: StreamId = StreamId(0);

/// One append as it is logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The stream.
    pub stream: StreamId,
    /// The epoch at which the session has it open.
    pub epoch: StreamEpoch,
    /// Position of the first byte.
    pub start: Position,
    /// The bytes as readers get them. May be empty.
    pub bytes: Bytes,
    /// Where the bytes are stored instead, in a data object of the session. It has no timestamp.
    pub pointer: Option<Box<Run>>,
    /// The stream is closed for appends after these bytes.
    pub eof: bool,
    /// Opaque to the store: producer, sequence, time.
    pub meta: Bytes,
}

impl Record {
    /// The number of bytes that it appends.
    pub fn appended(&self) -> u64 {
        self.pointer.as_ref().map_or(self.bytes.len() as u64, |run| run.bytes())
    }

    /// Position after the last byte.
    pub fn end(&self) -> Position {
        Position(self.start.0 + self.appended())
    }

    /// Bytes to reserve for it.
    pub fn size(&self) -> usize {
        self.appended() as usize + self.meta.len() + 64
    }
}

/// The end of one stream's records in a WAL object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The stream.
    pub stream: StreamId,
    /// Its epoch.
    pub epoch: StreamEpoch,
    /// Position after the last byte of its last record in the object.
    pub end: Position,
    /// The last record closes the stream.
    pub eof: bool,
}

/// Receives durable records in WAL order, before their tickets resolve.
pub trait Sink: Send + Sync + 'static {
    /// The records of object `seq` are durable, and so is everything before. Must not block.
    fn durable(&self, seq: WalSeq, records: &[Record]);
}

impl Sink for () {
    fn durable(&self, _: WalSeq, _: &[Record]) {}
}

/// Settings of a write-ahead log.
#[derive(Clone, Debug)]
pub struct WalSettings {
    /// Maximum uploads in flight. `None` means two on a disk or in a database (the second fills the gap between
    /// fsyncs; more only split groups) and four elsewhere, to hide network latency. A file WAL always uses one.
    pub in_flight: Option<usize>,
    /// Records are batched up to this size.
    pub object_bytes: usize,
    /// Memory for records that are not durable yet. A record is never larger than this.
    pub memory_bytes: usize,
    /// Minimum average time between writes. A full group or a shutdown does not wait.
    pub interval: Duration,
}

impl Default for WalSettings {
    fn default() -> WalSettings {
        WalSettings {
            in_flight: None,
            object_bytes: 8 << 20,
            memory_bytes: 128 << 20,
            interval: Duration::ZERO,
        }
    }
}

/// Why a record is not known to be durable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// A successor sealed the WAL, ending the session.
    #[error("the write-ahead log is sealed at {at}")]
    Fenced {
        /// The seal's sequence number.
        at: WalSeq,
    },
    /// Something else has removed, replaced or truncated this path of a file WAL. Nothing more is acknowledged, but
    /// the session can still commit what was.
    #[error("the write-ahead log at {0} was removed or changed")]
    Removed(Arc<str>),
    /// An invariant was violated or an fsync failed, ending the session.
    #[error("the write-ahead log failed: {0}")]
    Failed(Arc<str>),
    /// The record is larger than the log's memory.
    #[error("record of {size} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The record's size.
        size: usize,
        /// The limit.
        limit: usize,
    },
    /// The WAL was shut down gracefully.
    #[error("the write-ahead log is shut down")]
    Shutdown,
}

#[cfg(test)]
mod fairness_test;
#[cfg(test)]
mod wal_test;
