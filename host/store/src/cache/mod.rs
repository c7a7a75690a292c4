//! A size-bounded cache of data object blocks.
//!
//! Objects are immutable, so nothing is invalidated. Concurrent reads of a block share one fetch. Eviction
//! uses the CLOCK (second chance) algorithm, with a separate queue for long reads.

mod chunk;
mod file;
mod memory;
mod scan;
#[cfg(test)]
mod scan_test;
mod task;

pub use memory::Reservation;

use memory::ReadMemory;

use crate::object::format::{BLOCK_SIZE, BODY_OFFSET, Index};
use crate::object::reader::{body_range, get_blocks, read_checked, read_index, verify_blocks};
use crate::object::{ReadError, Times};
use crate::{Kind, Store};
use bytes::Bytes;
use chunk::{Chunk, Extent};
use file::FilePool;
use futures_util::FutureExt;
use futures_util::future::try_join;
use futures_util::stream::BoxStream;
use headwater_node_env::add;
use headwater_node_metadata::{ObjectKey, Position, Run};
use parking_lot::Mutex;
use scan::Scan;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OnceCell, Semaphore};

headwater_node_env::counters! {
    /// Counters of a block cache.
    CacheCounters, CacheCounterSnapshot {
        /// Blocks that were in memory.
        hits,
        /// Blocks that were fetched.
        misses,
        /// Blocks that were evicted.
        evicted,
    }
}

/// Blocks of data objects in memory. Cheap to clone.
#[derive(Clone)]
pub struct BlockCache {
    inner: Arc<Inner>,
}

struct Inner {
    store: Store,
    budget: u64,
    block: u64,
    state: Mutex<State>,
    counters: CacheCounters,
    memory: ReadMemory,
    read_ahead: Arc<Semaphore>,
    files: Arc<FilePool>,
}

/// A block of an object, or its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Id {
    Index(ObjectKey),
    Block(Chunk),
}

#[derive(Clone)]
enum Value {
    Index(Arc<Index>),
    Block(Bytes),
}

type Cell = Arc<OnceCell<Value>>;

struct Slot {
    cell: Cell,
    used: bool,
}

/// A reader waiting for a slot to be filled. The last one dropped removes the slot if it is still empty.
struct Waiter<'a> {
    inner: &'a Inner,
    id: Id,
    cell: Cell,
}

#[derive(Default)]
struct State {
    slots: BTreeMap<Id, Slot>,
    small: Queue,
    bulk: Queue,
}

/// Filled slots and their sizes, in CLOCK order.
#[derive(Default)]
struct Queue {
    clock: VecDeque<(Id, u64)>,
    bytes: u64,
}

/// The kind of read that filled a slot.
#[derive(Clone, Copy)]
enum Class {
    Small,
    /// Evicted first while such slots take more than a quarter of the cache.
    Bulk,
}

/// Approximate memory of a slot besides its value.
const SLOT_OVERHEAD: u64 = 384;
/// Concurrent read-ahead requests per node.
const READ_AHEAD_REQUESTS: usize = 128;
/// The same for a file store, where each request takes a thread.
const READ_AHEAD_THREADS: usize = 8;

impl BlockCache {
    /// Holds up to `budget` bytes in blocks of `block` bytes (rounded up to a multiple of 64 KiB).
    pub fn new(store: &Store, budget: u64, block: u64) -> BlockCache {
        let block = block.max(1).div_ceil(BLOCK_SIZE) * BLOCK_SIZE;
        let requests = if store.kind() == Kind::File { READ_AHEAD_THREADS } else { READ_AHEAD_REQUESTS };
        let inner = Inner {
            store: store.clone(),
            budget,
            block,
            state: Mutex::default(),
            counters: CacheCounters::default(),
            memory: ReadMemory::new(store.memory()),
            read_ahead: Arc::new(Semaphore::new(requests)),
            files: Arc::default(),
        };
        BlockCache { inner: Arc::new(inner) }
    }

    /// Like `object::read_range`, through the cache.
    pub fn read(
        &self,
        run: &Run,
        from: Position,
        to: Position,
    ) -> BoxStream<'static, Result<Bytes, ReadError>> {
        self.read_runs([(*run, from..to)])
    }

    /// Reads a range of each run in order, with read-ahead across runs. The stream ends after an error.
    pub fn read_runs(
        &self,
        ranges: impl IntoIterator<Item = (Run, Range<Position>)>,
    ) -> BoxStream<'static, Result<Bytes, ReadError>> {
        let extents = ranges.into_iter().filter_map(|(run, range)| {
            Some(Extent { run, wanted: body_range(&run, range.start, range.end)? })
        });
        Scan::new(self.clone(), extents.collect()).into_stream()
    }

    /// The times of `runs`, which must be in one object.
    pub async fn times(&self, runs: &[Run]) -> Result<Vec<Times>, ReadError> {
        let Some(first) = runs.first() else { return Ok(Vec::new()) };
        Ok(self.index(first.object).await?.times_of(runs))
    }

    /// The memory for reads in progress.
    pub fn memory(&self) -> &ReadMemory {
        &self.inner.memory
    }

    /// Bytes in memory.
    pub fn bytes(&self) -> u64 {
        let state = self.inner.state.lock();
        state.small.bytes + state.bulk.bytes
    }

    /// Returns a snapshot of the counters.
    pub fn counters(&self) -> CacheCounterSnapshot {
        self.inner.counters.snapshot()
    }

    fn cached(&self, chunk: Chunk) -> Option<Bytes> {
        let mut state = self.inner.state.lock();
        let slot = state.slots.get_mut(&Id::Block(chunk))?;
        let Value::Block(bytes) = slot.cell.get()? else { return None };
        slot.used = true;
        add(&self.inner.counters.hits, 1);
        Some(bytes.clone())
    }

    async fn fetch(&self, chunk: Chunk) -> Result<Bytes, ReadError> {
        let store = &self.inner.store;
        let Chunk { object, start, end, crc } = chunk;
        if let Some(crc) = crc {
            let bytes = read_checked(store, object, BODY_OFFSET + start, chunk.len(), crc).await?;
            // A small response can be a slice of a much larger receive buffer.
            return Ok(Bytes::copy_from_slice(&bytes));
        }
        // An error of the index takes precedence, because it identifies truncated and unsupported objects.
        let (index, bytes) =
            try_join(self.index(object), get_blocks(store, object, start..end).map(Ok)).await?;
        verify_blocks(object, &index, start..end, bytes?)
    }

    async fn chunk(&self, chunk: Chunk, class: Class) -> Result<Bytes, ReadError> {
        let key = chunk.object;
        let fetch = async {
            add(&self.inner.counters.misses, 1);
            Ok((Value::Block(self.fetch(chunk).boxed().await?), chunk.len()))
        };
        match self.load(Id::Block(chunk), class, fetch).await? {
            Value::Block(bytes) => Ok(bytes),
            Value::Index(_) => Err(crate::object::reader::damaged(
                key,
                "expected a block in the cache, found an index".into(),
            )),
        }
    }

    async fn index(&self, key: ObjectKey) -> Result<Arc<Index>, ReadError> {
        let fetch = async {
            // Reads need only the checksums and times.
            let index = Index { entries: Vec::new(), ..read_index(&self.inner.store, key).boxed().await? };
            let len = (index.blocks.len() * 4 + index.times.len()) as u64;
            Ok((Value::Index(Arc::new(index)), len))
        };
        match self.load(Id::Index(key), Class::Small, fetch).await? {
            Value::Index(index) => Ok(index),
            Value::Block(_) => Err(crate::object::reader::damaged(
                key,
                "expected an index in the cache, found a block".into(),
            )),
        }
    }

    /// Returns the cached value. On a miss, only one of the concurrent callers runs `fetch`.
    async fn load(
        &self,
        id: Id,
        class: Class,
        fetch: impl Future<Output = Result<(Value, u64), ReadError>>,
    ) -> Result<Value, ReadError> {
        let cell = {
            let mut state = self.inner.state.lock();
            let slot = state.slots.entry(id).or_insert_with(|| Slot { cell: Cell::default(), used: false });
            slot.used = true;
            slot.cell.clone()
        };
        if let Some(value) = cell.get() {
            if matches!(id, Id::Block(..)) {
                add(&self.inner.counters.hits, 1);
            }
            return Ok(value.clone());
        }
        let waiter = Waiter { inner: &self.inner, id, cell };
        let filled = waiter.cell.get_or_try_init(|| async {
            let (value, len) = fetch.await?;
            self.inner.admit(id, class, &waiter.cell, len + SLOT_OVERHEAD);
            Ok(value)
        });
        filled.await.cloned()
    }
}

impl Inner {
    /// Accounts for a newly filled slot and evicts until the cache fits its budget.
    fn admit(&self, id: Id, class: Class, cell: &Cell, len: u64) {
        let mut state = self.state.lock();
        if !state.slots.get(&id).is_some_and(|slot| Arc::ptr_eq(&slot.cell, cell)) {
            return;
        }
        let State { slots, small, bulk } = &mut *state;
        let queue = match class {
            Class::Small => &mut *small,
            Class::Bulk => &mut *bulk,
        };
        queue.bytes += len;
        queue.clock.push_back((id, len));
        while small.bytes + bulk.bytes > self.budget {
            let queue = if bulk.bytes > self.budget / 4 { &mut *bulk } else { &mut *small };
            let Some((id, len)) = queue.clock.pop_front() else { break };
            if slots.get_mut(&id).is_some_and(|slot| std::mem::take(&mut slot.used)) {
                queue.clock.push_back((id, len));
                continue;
            }
            slots.remove(&id);
            queue.bytes -= len;
            add(&self.counters.evicted, 1);
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut state = self.inner.state.lock();
        drop(std::mem::take(&mut self.cell));
        let empty = |slot: &Slot| Arc::strong_count(&slot.cell) == 1 && slot.cell.get().is_none();
        if state.slots.get(&self.id).is_some_and(empty) {
            state.slots.remove(&self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Fault, Faults, Op};
    use futures_util::StreamExt;
    use headwater_node_env::sim::World;
    use headwater_node_metadata::{Epoch, NodeId, Session};
    use object_store::memory::InMemory;

    #[tokio::test(start_paused = true)]
    async fn cancelled_reads_leave_no_state() {
        let faults = Faults::default();
        faults.add(Op::Get, "data/", Fault::Hang, 10);
        let objects = faults.wrap(Arc::new(InMemory::new()));
        let store = Store::from_object_store(objects, Kind::Memory, World::new(1).env("n1"));
        let cache = BlockCache::new(&store, 1 << 20, 1 << 16);
        let object = ObjectKey { session: Session { node: NodeId(1), epoch: Epoch(100) }, number: 1 };
        let run =
            Run { start: Position(0), end: Position(100_000), object, offset: 1 << 10, crc: 0, written: 0 };
        let mut reads = [(); 2].map(|()| cache.read(&run, run.start, run.end));
        for read in &mut reads {
            assert!(read.next().now_or_never().is_none());
        }
        tokio::task::yield_now().await;
        let slots = || cache.inner.state.lock().slots.len();
        let [first, second] = reads;
        assert_eq!(slots(), 2, "the index and the block");
        drop(first);
        tokio::task::yield_now().await;
        assert_eq!(slots(), 2, "the second one fetches them now");
        drop(second);
        tokio::task::yield_now().await;
        assert_eq!(slots(), 0);
    }
}
