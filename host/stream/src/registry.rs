//! A sharded map of the session's open streams and the list of dirty ones. Also the WAL's sink for durable
//! records.
//!
//! A stream stays registered until the local view shows it released or deleted. Removing it earlier could
//! assign a position twice.

use crate::open::{Ended, OpenStream, Phase};
use crate::traffic::Table;
use crate::write::schedule::CommitSignal;
use crate::write::uncommitted::UncommittedEnds;
use headwater_node_metadata::{StreamId, WalSeq};
use headwater_node_store::wal::Record;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const SHARDS: usize = 64;

/// The open streams.
pub(crate) struct Registry {
    shards: Vec<RwLock<BTreeMap<StreamId, Arc<OpenStream>>>>,
    len: AtomicUsize,
    /// Slots reserved for streams that are being opened.
    reserved: Mutex<usize>,
    dirty: Mutex<Vec<Arc<OpenStream>>>,
    signal: Arc<CommitSignal>,
    /// The streams with durable but uncommitted records.
    pub ahead: UncommittedEnds,
    /// The traffic that the open streams do not count themselves.
    pub traffic: Arc<Table>,
}

impl Registry {
    /// Creates an empty registry.
    pub(crate) fn new(signal: Arc<CommitSignal>, traffic: Table) -> Registry {
        Registry {
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
            len: AtomicUsize::new(0),
            reserved: Mutex::default(),
            dirty: Mutex::default(),
            signal,
            ahead: UncommittedEnds::default(),
            traffic: Arc::new(traffic),
        }
    }

    fn shard(&self, id: StreamId) -> &RwLock<BTreeMap<StreamId, Arc<OpenStream>>> {
        &self.shards[(id.0 % SHARDS as u64) as usize]
    }

    /// The stream, if it is open here.
    pub(crate) fn get(&self, id: StreamId) -> Option<Arc<OpenStream>> {
        self.shard(id).read().get(&id).cloned()
    }

    /// Whether the stream is open here.
    pub(crate) fn contains(&self, id: StreamId) -> bool {
        self.shard(id).read().contains_key(&id)
    }

    /// Adds a stream that was just opened.
    pub(crate) fn insert(&self, stream: Arc<OpenStream>) {
        let epoch = stream.epoch;
        let Some(replaced) = self.shard(stream.id).write().insert(stream.id, stream) else {
            self.len.fetch_add(1, Ordering::Relaxed);
            return;
        };
        headwater_node_env::invariant!(
            replaced.epoch <= epoch,
            "stream {} has gone back from epoch {} to {epoch}",
            replaced.id,
            replaced.epoch
        );
    }

    /// Removes this instance of the stream, but not a newer one.
    pub(crate) fn remove(&self, stream: &Arc<OpenStream>) {
        let mut shard = self.shard(stream.id).write();
        if shard.get(&stream.id).is_some_and(|current| Arc::ptr_eq(current, stream)) {
            shard.remove(&stream.id);
            self.len.fetch_sub(1, Ordering::Relaxed);
            self.ahead.remove(stream);
            // Its rates fade here while they rise on the next owner.
            let (flow, counts) = stream.usage.meter.lock().read(stream.usage.totals());
            if counts.appends > 0 || !flow.is_negligible() {
                self.traffic.add((stream.id, None), flow, counts);
            }
        }
    }

    /// Number of open streams.
    pub(crate) fn len(&self) -> usize {
        self.len.load(Ordering::Relaxed)
    }

    /// Reserves a slot if fewer than `limit` are open or reserved. Hold it until the stream is inserted.
    pub(crate) fn try_reserve(self: &Arc<Registry>, limit: usize) -> Option<OpenSlot> {
        let mut reserved = self.reserved.lock();
        let free = self.len() + *reserved < limit;
        *reserved += usize::from(free);
        free.then(|| OpenSlot(self.clone()))
    }

    /// Returns all streams in id order.
    pub(crate) fn all(&self) -> Vec<Arc<OpenStream>> {
        let mut all: Vec<_> =
            self.shards.iter().flat_map(|s| s.read().values().cloned().collect::<Vec<_>>()).collect();
        all.sort_by_key(|stream| stream.id);
        all
    }

    /// Visits all streams without copying the map. `visit` must be quick, and must not use the registry.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&OpenStream)) {
        for shard in &self.shards {
            shard.read().values().for_each(|stream| visit(stream));
        }
    }

    /// Notes that the stream has something to commit.
    pub(crate) fn mark_dirty(&self, stream: &Arc<OpenStream>) {
        if stream.mark_dirty() {
            self.dirty.lock().push(stream.clone());
        }
    }

    /// Takes the dirty streams without clearing their flags. Streams being released come first because
    /// callers are waiting. The rest are ordered by oldest record, so busy streams cannot starve others.
    pub(crate) fn take_dirty(&self) -> Vec<Arc<OpenStream>> {
        let mut dirty = std::mem::take(&mut *self.dirty.lock());
        dirty.sort_by_cached_key(|stream| {
            (stream.published().phase != Phase::Flushing, stream.oldest_pending(), stream.id)
        });
        dirty
    }

    /// Requeues taken streams whose flags are still set.
    pub(crate) fn put_back(&self, mut streams: Vec<Arc<OpenStream>>) {
        let mut dirty = self.dirty.lock();
        streams.append(&mut dirty);
        *dirty = streams;
    }

    /// Number of streams that have something to commit.
    pub(crate) fn dirty_len(&self) -> usize {
        self.dirty.lock().len()
    }

    /// Whether any stream has something to commit.
    pub(crate) fn is_dirty(&self) -> bool {
        !self.dirty.lock().is_empty()
    }

    /// Monotonic submission time of the oldest uncommitted record of any dirty stream. Only for the commit
    /// task: the list appears empty during the call.
    pub(crate) fn oldest_dirty(&self) -> Option<Duration> {
        // Scan without the lock, which the WAL needs for every acknowledgement.
        let dirty = std::mem::take(&mut *self.dirty.lock());
        let oldest = dirty.iter().filter_map(|stream| stream.oldest_pending()).min();
        self.put_back(dirty);
        oldest
    }

    /// Ends every stream.
    pub(crate) fn end_all(&self, how: Ended) -> u64 {
        let all = self.all();
        for stream in &all {
            stream.end(how);
            self.remove(stream);
        }
        all.len() as u64
    }
}

/// A reserved slot for a stream that is being opened.
pub(crate) struct OpenSlot(Arc<Registry>);

impl Drop for OpenSlot {
    fn drop(&mut self) {
        *self.0.reserved.lock() -= 1;
    }
}

impl headwater_node_store::Sink for Registry {
    fn durable(&self, _seq: WalSeq, records: &[Record]) {
        let mut bytes = 0;
        for record in records {
            let Some(stream) = self.get(record.stream) else { continue };
            if stream.epoch == record.epoch {
                stream.record_durable(record.end(), record.eof);
                self.mark_dirty(&stream);
                stream.usage.appended(record.appended());
                self.ahead.insert(&stream);
                bytes += record.size() as u64;
            }
        }
        if bytes > 0 {
            self.ahead.notify();
        }
        self.signal.durable(bytes);
    }
}
