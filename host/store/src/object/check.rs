//! Checks whether the store still has a run or checkpoint, bypassing all caches.

use super::reader::{ReadError, read_checked, read_range, unavailable};
use crate::Store;
use futures_util::TryStreamExt;
use headwater_node_metadata::Piece;
use tokio::sync::Semaphore;

/// Larger runs are verified by block, so that they need not fit in memory.
const MAX_EXACT_BYTES: u64 = 256 << 10;
/// Concurrent reads, which bounds their memory.
const CONCURRENCY: usize = 8;

/// Checks pieces of data objects. It reports loss only if the store also returns the right cluster id.
pub struct PieceChecker {
    store: Store,
    reads: Semaphore,
}

impl PieceChecker {
    /// Creates a checker.
    pub fn new(store: &Store) -> Self {
        PieceChecker { store: store.clone(), reads: Semaphore::new(CONCURRENCY) }
    }

    /// Reports loss only if it persists for several seconds.
    pub async fn confirm(&self, piece: &Piece) -> Result<(), ReadError> {
        let read = self.store.confirm_loss(|| self.read(piece), is_loss).await;
        read.unwrap_or_else(|error| Err(unavailable(piece.object(), error.to_string())))
    }

    /// Reads a piece whose loss is already confirmed once more. An operator may have put it back.
    pub async fn recheck(&self, piece: &Piece) -> Result<(), ReadError> {
        let read = self.read(piece).await;
        if is_loss(&read) {
            self.store
                .check_cluster()
                .await
                .map_err(|error| unavailable(piece.object(), error.to_string()))?;
        }
        read
    }

    async fn read(&self, piece: &Piece) -> Result<(), ReadError> {
        // The semaphore is never closed.
        let _permit = self.reads.acquire().await;
        let (offset, crc) = match piece {
            Piece::Run(run) if run.bytes() > MAX_EXACT_BYTES => {
                return read_range(&self.store, run, run.start, run.end)
                    .try_for_each(|_| async { Ok(()) })
                    .await;
            }
            Piece::Run(run) => (run.offset, run.crc),
            Piece::Checkpoint(checkpoint) => (checkpoint.offset, checkpoint.crc),
        };
        read_checked(&self.store, piece.object(), offset, piece.bytes(), crc).await.map(drop)
    }
}

fn is_loss(read: &Result<(), ReadError>) -> bool {
    read.as_ref().is_err_and(ReadError::is_loss)
}
