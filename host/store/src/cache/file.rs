//! Reads large runs of a file store directly. The kernel already caches them and reads ahead.
//!
//! A chunk is read, verified and sent by one thread, in a reused buffer that fits the CPU cache.

use super::BlockCache;
use super::chunk::Chunk;
use super::task::Task;
use crate::layout;
use crate::object::Index;
use crate::object::format::BODY_OFFSET;
use bytes::Bytes;
use headwater_node_env::{Env, add, count};
use headwater_node_metadata::ObjectKey;
use object_store::{GetResultPayload, ObjectStoreExt};
use parking_lot::Mutex;
use std::fs::File;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(super) const CHUNK_SIZE: u64 = 256 << 10;
/// Most file descriptors are set aside for connections.
const MAX_OPEN_FILES: usize = 32;
const MAX_IDLE_BUFFERS: usize = 4;
/// Enough for the index of an object with a single run of 8 MiB.
const SHORT_INDEX_BYTES: usize = 1 << 10;

/// The descriptors and buffers that a node's readers share.
pub(super) struct FilePool {
    descriptors: Arc<Semaphore>,
    buffers: Mutex<Vec<Vec<u8>>>,
}

impl Default for FilePool {
    fn default() -> FilePool {
        FilePool { descriptors: Arc::new(Semaphore::new(MAX_OPEN_FILES)), buffers: Mutex::default() }
    }
}

/// Keeps the current object of one reader open.
#[derive(Default)]
pub(super) struct FileReader {
    open: Option<OpenObject>,
}

struct OpenObject {
    key: ObjectKey,
    file: Arc<File>,
    index: Arc<Index>,
    _descriptor: OwnedSemaphorePermit,
}

impl FileReader {
    /// Reads and verifies up to [`CHUNK_SIZE`] bytes of blocks. Returns `None` on any failure. The caller then
    /// makes a store request, which retries and classifies errors.
    pub(crate) async fn read(&mut self, cache: &BlockCache, chunk: Chunk) -> Option<Bytes> {
        let reservation = cache.memory().try_reserve(CHUNK_SIZE, 0)?;
        self.open.take_if(|open| open.key != chunk.object);
        if self.open.is_none() {
            self.open = Box::pin(OpenObject::open(cache, chunk.object)).await;
        }
        let OpenObject { file, index, .. } = self.open.as_ref()?;
        let store = &cache.inner.store;
        let len = chunk.end.min(index.data).checked_sub(chunk.start).filter(|len| *len > 0)?;
        let buffer = Buffer::new(&cache.inner.files, len as usize);
        let buffer = store.env().read_file_at(file, BODY_OFFSET + chunk.start, buffer).await.ok()?;
        add(&store.counters().get_bytes, len);
        index.verify(chunk.start, reservation.attach(buffer)).ok()
    }
}

impl OpenObject {
    async fn open(cache: &BlockCache, key: ObjectKey) -> Option<OpenObject> {
        let descriptor = cache.inner.files.descriptors.clone().try_acquire_owned().ok()?;
        let store = &cache.inner.store;
        count(&store.counters().gets);
        let object = store.objects().get(&layout::data(key)).await.ok()?;
        let GetResultPayload::File(file, _) = object.payload else { return None };
        let file = Arc::new(file);

        let index = match read_short_index(store.env(), &file, object.meta.size).await {
            Some(index) => Arc::new(index),
            None => {
                let cache = cache.clone();
                Task::spawn(async move { cache.index(key).await }).join().await.ok()?
            }
        };
        Some(OpenObject { key, file, index, _descriptor: descriptor })
    }
}

/// Saves a store request for each large append, which has an object of its own.
async fn read_short_index(env: &Env, file: &Arc<File>, size: u64) -> Option<Index> {
    let suffix = vec![0; SHORT_INDEX_BYTES];
    let suffix = env.read_file_at(file, size.checked_sub(SHORT_INDEX_BYTES as u64)?, suffix).await.ok()?;
    Index::decode(&suffix).ok()
}

/// Returns to its pool on drop.
struct Buffer {
    bytes: Vec<u8>,
    len: usize,
    pool: Arc<FilePool>,
}

impl Buffer {
    fn new(pool: &Arc<FilePool>, len: usize) -> Buffer {
        let idle = pool.buffers.lock().pop();
        Buffer { bytes: idle.unwrap_or_else(|| vec![0; CHUNK_SIZE as usize]), len, pool: pool.clone() }
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[..self.len]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut idle = self.pool.buffers.lock();
        if idle.len() < MAX_IDLE_BUFFERS {
            idle.push(std::mem::take(&mut self.bytes));
        }
    }
}
