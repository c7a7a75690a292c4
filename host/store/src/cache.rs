//! A size-bounded cache of data object blocks.
//!
//! Objects are immutable, so nothing is invalidated. Concurrent reads of a block share one fetch. Eviction
//! uses the CLOCK (second chance) algorithm.

use crate::Store;
use crate::object::format::{BLOCK_SIZE, Index};
use crate::object::reader::{body_range, cut, read_blocks, read_index};
use crate::object::{Index as ObjectIndex, ReadError};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_env::add;
use headwater_metadata::{ObjectKey, Position, Run};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::OnceCell;
use tokio::task::JoinSet;

headwater_env::counters! {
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
}

/// A block of an object, or its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Id {
    Index(ObjectKey),
    Block(ObjectKey, u64),
}

#[derive(Clone)]
enum Value {
    Index(Arc<ObjectIndex>),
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
    /// Filled slots, in CLOCK order.
    clock: VecDeque<(Id, u64)>,
    bytes: u64,
}

/// Blocks prefetched per reader.
const READ_AHEAD: usize = 3;

impl BlockCache {
    /// Holds up to `budget` bytes in blocks of `block` bytes (rounded up to a multiple of 64 KiB).
    pub fn new(store: &Store, budget: u64, block: u64) -> BlockCache {
        let block = block.max(1).div_ceil(BLOCK_SIZE) * BLOCK_SIZE;
        let (store, counters) = (store.clone(), CacheCounters::default());
        BlockCache { inner: Arc::new(Inner { store, budget, block, state: Mutex::default(), counters }) }
    }

    /// Like `object::read_range`, through the cache.
    pub fn read(
        &self,
        run: &Run,
        from: Position,
        to: Position,
    ) -> BoxStream<'static, Result<Bytes, ReadError>> {
        let Some(wanted) = body_range(run, from, to) else { return stream::empty().boxed() };
        let (cache, key, size) = (self.clone(), run.object, self.inner.block);
        let numbers = stream::iter(wanted.start / size..wanted.end.div_ceil(size));
        let blocks = numbers.map(move |number| {
            let (cache, wanted) = (cache.clone(), wanted.clone());
            async move {
                let mut block = Box::pin(async move { cache.block(key, number).await });
                let block = match (&mut block).now_or_never() {
                    Some(in_memory) => in_memory?,
                    None => spawn_scoped(block).await?,
                };
                Ok(cut(block, number * size, &wanted))
            }
        });
        blocks.buffered(READ_AHEAD).boxed()
    }

    /// Bytes in memory.
    pub fn bytes(&self) -> u64 {
        self.inner.state.lock().bytes
    }

    /// Returns a snapshot of the counters.
    pub fn counters(&self) -> CacheCounterSnapshot {
        self.inner.counters.snapshot()
    }

    async fn block(&self, key: ObjectKey, number: u64) -> Result<Bytes, ReadError> {
        let id = Id::Block(key, number);
        let fetch = async {
            add(&self.inner.counters.misses, 1);
            let index = self.index(key).await?;
            let start = number * self.inner.block;
            let bytes = read_blocks(&self.inner.store, key, &index, start..start + self.inner.block).await?;
            let len = bytes.len() as u64;
            Ok((Value::Block(bytes), len))
        };
        match self.load(id, fetch).await? {
            Value::Block(bytes) => Ok(bytes),
            Value::Index(_) => Err(crate::object::reader::damaged(
                key,
                "expected a block in the cache, found an index".into(),
            )),
        }
    }

    async fn index(&self, key: ObjectKey) -> Result<Arc<Index>, ReadError> {
        let fetch = async {
            let index = read_index(&self.inner.store, key).await?;
            let len = (index.entries.len() * 160 + index.blocks.len() * 4) as u64;
            Ok((Value::Index(Arc::new(index)), len))
        };
        match self.load(Id::Index(key), fetch).await? {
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
            self.inner.admit(id, &waiter.cell, len);
            Ok(value)
        });
        filled.await.cloned()
    }
}

/// Runs `work` in a task that is aborted when the caller is dropped. A stalled client stops polling its
/// response body, which must not block other readers of the same block.
async fn spawn_scoped<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    let mut task = JoinSet::new();
    task.spawn(work);
    task.join_all().await.remove(0)
}

impl Inner {
    /// Accounts for a newly filled slot and evicts until the cache fits its budget.
    fn admit(&self, id: Id, cell: &Cell, len: u64) {
        let mut state = self.state.lock();
        if !state.slots.get(&id).is_some_and(|slot| Arc::ptr_eq(&slot.cell, cell)) {
            return;
        }
        state.bytes += len;
        state.clock.push_back((id, len));
        while state.bytes > self.budget {
            let Some((id, len)) = state.clock.pop_front() else { break };
            let Some(slot) = state.slots.get_mut(&id) else { continue };
            if slot.used {
                slot.used = false;
                state.clock.push_back((id, len));
                continue;
            }
            state.slots.remove(&id);
            state.bytes -= len;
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
    use crate::Kind;
    use crate::testing::{Fault, Faults, Op};
    use headwater_env::sim::World;
    use headwater_metadata::{Epoch, NodeId, Session};
    use object_store::memory::InMemory;

    #[tokio::test(start_paused = true)]
    async fn reads_that_are_given_up_leave_nothing_behind() {
        let faults = Faults::default();
        faults.add(Op::Get, "data/", Fault::Hang, 10);
        let objects = faults.wrap(Arc::new(InMemory::new()));
        let store = Store::from_object_store(objects, Kind::Memory, World::new(1).env("n1"));
        let cache = BlockCache::new(&store, 1 << 20, 1 << 16);
        let object = ObjectKey { session: Session { node: NodeId(1), epoch: Epoch(100) }, number: 1 };
        let run = Run { start: Position(0), end: Position(10), object, offset: 1 << 10, crc: 0, written: 0 };
        let mut reads = [(); 2].map(|()| cache.read(&run, run.start, run.end));
        for read in &mut reads {
            assert!(read.next().now_or_never().is_none());
        }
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
