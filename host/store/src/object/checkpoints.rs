//! Shares requests among concurrent reads of neighbouring checkpoints.
//!
//! A failover recovers and reopens many streams at once, and their checkpoints are adjacent in a few objects.

use super::{ReadError, read_checkpoint};
use crate::format::checksum::crc32c;
use crate::{Store, layout};
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, Shared, WeakShared};
use headwater_node_metadata::{Checkpoint, ObjectKey};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Requests are aligned to this size. Larger checkpoints are read individually.
const PAGE_BYTES: u64 = 64 << 10;

type Fetch = BoxFuture<'static, Option<Bytes>>;
/// An object and the start and end of a range in it.
type PageKey = (ObjectKey, u64, u64);

/// Reads checkpoints. It keeps no data beyond the lifetime of a read or a `CheckpointPage`.
pub struct CheckpointReader {
    store: Store,
    pages: Mutex<BTreeMap<PageKey, WeakShared<Fetch>>>,
}

/// A range of an object. It is fetched on first use, and not again while this handle exists.
pub struct CheckpointPage(Shared<Fetch>);

impl CheckpointReader {
    /// Creates a reader.
    pub fn new(store: &Store) -> Self {
        CheckpointReader { store: store.clone(), pages: Mutex::default() }
    }

    /// Like [`read_checkpoint`], which also handles every failure of a shared request.
    pub async fn read(&self, checkpoint: &Checkpoint) -> Result<Bytes, ReadError> {
        match self.read_shared(checkpoint).await {
            Some(bytes) => Ok(bytes),
            None => read_checkpoint(&self.store, checkpoint).await,
        }
    }

    /// The page that contains a checkpoint, unless that is too large to share one.
    pub fn page(&self, checkpoint: &Checkpoint) -> Option<CheckpointPage> {
        let len = Some(u64::from(checkpoint.len)).filter(|len| (1..=PAGE_BYTES).contains(len))?;
        let start = checkpoint.offset / PAGE_BYTES * PAGE_BYTES;
        let end = (checkpoint.offset + len).next_multiple_of(PAGE_BYTES);
        let key = (checkpoint.object, start, end);
        let mut pages = self.pages.lock();
        if let Some(page) = pages.get(&key).and_then(WeakShared::upgrade) {
            return Some(CheckpointPage(page));
        }
        // Amortizes the removal of unused entries.
        if pages.len().is_power_of_two() {
            pages.retain(|_, page| page.upgrade().is_some());
        }
        let store = self.store.clone();
        let path = layout::data(checkpoint.object);
        let page = async move { store.get_once(&path, Some(start..end)).await.ok() }.boxed().shared();
        pages.insert(key, page.downgrade()?);
        Some(CheckpointPage(page))
    }

    async fn read_shared(&self, checkpoint: &Checkpoint) -> Option<Bytes> {
        let page = self.page(checkpoint)?.0.await?;
        let start = (checkpoint.offset % PAGE_BYTES) as usize;
        let bytes = page.get(start..start + checkpoint.len as usize)?;
        // A slice would keep the whole page in memory.
        (crc32c(bytes) == checkpoint.crc).then(|| Bytes::copy_from_slice(bytes))
    }
}
