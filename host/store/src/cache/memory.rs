//! Bounds the memory of bytes that were read and are not yet sent.
//!
//! A reader is admitted for its first chunk. From then on, its response has a reservation that covers minimal chunks.
//! Larger chunks and read-ahead use spare memory, which is never waited for, so stalled clients block no other reader.

use crate::MemoryBudget;
use crate::object::format::BLOCK_SIZE;
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// What a first fetch may take without spare memory.
const BYTES_PER_READER: u64 = 3 * BLOCK_SIZE;

/// The read memory of a node.
pub struct ReadMemory {
    readers: Arc<Semaphore>,
    spare: Arc<Semaphore>,
}

/// Memory that is released on drop.
pub struct Reservation {
    _permit: OwnedSemaphorePermit,
}

struct Reserved<B> {
    bytes: B,
    _reservation: Reservation,
}

impl ReadMemory {
    pub(super) fn new(budget: MemoryBudget) -> ReadMemory {
        let half =
            |bytes: u64| Arc::new(Semaphore::new((bytes / 2).min(Semaphore::MAX_PERMITS as u64) as usize));
        // Like connections, readers scale with the limit and are unbounded without one.
        ReadMemory { readers: half(budget.connections().unwrap_or(u64::MAX)), spare: half(budget.reads()) }
    }

    /// Waits for the memory that a reader of `len` bytes needs for its first chunk.
    pub async fn admit(&self, len: u64) -> Reservation {
        let bytes = len.clamp(BLOCK_SIZE, BYTES_PER_READER) as u32;
        let permit = self.readers.clone().acquire_many_owned(bytes).await;
        Reservation { _permit: permit.expect("the semaphore is never closed") }
    }

    /// Reserves `len` spare bytes for a reader that already has `held`. It must leave more than it holds, so
    /// that later readers get a share.
    pub fn try_reserve(&self, len: u64, held: u64) -> Option<Reservation> {
        if held + 4 * len > self.spare.available_permits() as u64 {
            return None;
        }
        let permit = self.spare.clone().try_acquire_many_owned(len.try_into().ok()?).ok()?;
        Some(Reservation { _permit: permit })
    }
}

impl Reservation {
    /// Keeps the reservation until the result and all its slices are dropped.
    pub fn attach(self, bytes: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        Bytes::from_owner(Reserved { bytes, _reservation: self })
    }
}

impl<B: AsRef<[u8]>> AsRef<[u8]> for Reserved<B> {
    fn as_ref(&self) -> &[u8] {
        self.bytes.as_ref()
    }
}
