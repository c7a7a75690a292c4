//! The interface between the flusher and the two WAL backends, `objects` and `folder`.

use super::WalError;
use crate::Pinned;
use bytes::Bytes;
use headwater_node_env::BoxFuture;
use headwater_node_env::serial::WaitMode;
use headwater_node_metadata::WalSeq;
use std::io;

/// Storage for WAL groups.
pub(super) trait Log: Send + Sync + 'static {
    /// Stores group `seq`. Resolves once it is durable with no seal at or before it, or when the session
    /// ends. The contents for a sequence number never change.
    fn write(&self, seq: WalSeq, parts: Vec<Bytes>, mode: WaitMode) -> BoxFuture<'_, Result<(), WalError>>;

    /// Starts a new check that the WAL is unsealed. Returns `None` if only a write can tell.
    fn check(&self) -> Option<BoxFuture<'_, Result<(), WalError>>>;

    /// Deletes committed groups before `below`, through a handle to the WAL's store. Returns false if some remain.
    fn delete<'a>(&'a self, store: &'a Pinned, from: WalSeq, below: WalSeq) -> BoxFuture<'a, bool>;

    /// Makes later groups share no file with earlier ones. Must not run concurrently with [`Log::delete`].
    fn cut(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Deletes what has reappeared below a deleted trim point. Returns false if some may remain.
    fn delete_strays<'a>(&'a self, _store: &'a Pinned, _below: WalSeq) -> BoxFuture<'a, bool> {
        Box::pin(async { true })
    }

    /// How many writes have been hedged, which the store bills too.
    fn hedges(&self) -> u64 {
        0
    }

    /// Default number of groups in flight.
    fn in_flight(&self) -> usize;

    /// Maximum size of a group of several records.
    fn group_bytes(&self) -> usize {
        usize::MAX
    }

    /// Whether concurrent writes are supported.
    fn overlaps(&self) -> bool;

    /// Number of objects or files that hold `groups` groups.
    fn pieces(&self, groups: u64) -> u64;
}
