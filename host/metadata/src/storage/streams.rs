//! The streams by id. Open and recently changed ones are in memory, and the others are rows of the base.
//!
//! Lookups return references, so a row that has been read stays in a cache that only grows. The state replaces that
//! cache when it is full, and the old one is freed with the last view that uses it.

use super::key::Tag;
use super::layer::{Tally, scan_table};
use super::{Base, Changes, Order, for_each_difference, merge};
use crate::codec::Encoding;
use crate::digest::{EntryHash, Sums};
use crate::model::{Ownership, Stream, StreamId};
use crate::names::excess;
use crate::row;
use crate::runs::{OldRuns, Runs};
use crate::state::State;
use elsa::sync::{FrozenMap, FrozenVec};
use imbl::OrdMap;
use std::any::Any;
use std::borrow::Cow;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const CACHE_BYTES: usize = 4 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct StreamTable {
    loaded: OrdMap<StreamId, Slot>,
    /// So that a request for an open stream reads nothing from the base.
    open_names: OpenNames,
    /// `None` if it has no stream.
    base: Option<Arc<dyn Base>>,
    cache: Arc<Cache>,
    /// The hashes of the runs are kept apart.
    tally: Tally,
    /// The changes to old runs that the loaded streams hold.
    pending_runs: usize,
}

#[derive(Clone, Debug, Default)]
struct OpenNames {
    ids: OrdMap<Arc<str>, StreamId>,
    long_bytes: u64,
}

impl OpenNames {
    fn insert(&mut self, name: Arc<str>, id: StreamId) {
        self.long_bytes += excess(&name);
        self.ids.insert(name, id);
    }

    fn remove(&mut self, name: &str) {
        self.long_bytes -= excess(name);
        self.ids.remove(name);
    }
}

#[derive(Clone, Debug)]
struct Slot {
    /// `None` hides a stored stream.
    stream: Option<Arc<Stream>>,
    /// Whether the base has the same.
    is_stored: bool,
}

#[derive(Default)]
struct Cache {
    #[allow(clippy::redundant_allocation, reason = "the map moves its values, and lookups borrow the `Arc`")]
    streams: FrozenMap<StreamId, Box<Arc<Stream>>>,
    /// Other results that a released method returns by reference.
    parked: FrozenVec<Box<dyn Any + Send + Sync>>,
    bytes: AtomicUsize,
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

fn is_open(stream: &Stream) -> bool {
    matches!(stream.ownership, Ownership::Opened(_))
}

impl StreamTable {
    /// The table as it is in a base. The caller must [`load`](StreamTable::load) the open streams.
    pub(crate) fn open(base: &Arc<dyn Base>, tally: Tally) -> StreamTable {
        StreamTable { base: (tally.len > 0).then(|| base.clone()), tally, ..StreamTable::default() }
    }

    /// Reads a stored stream, and keeps it in memory if it is open.
    pub(crate) fn load(&mut self, id: StreamId) -> Option<Arc<Stream>> {
        let stream = Arc::new(self.read(id)?);
        if is_open(&stream) {
            self.open_names.insert(stream.name.clone(), id);
            self.loaded.insert(id, Slot { stream: Some(stream.clone()), is_stored: true });
        }
        Some(stream)
    }

    pub(crate) fn tally(&self) -> Tally {
        self.tally
    }

    pub(crate) fn sums(&self) -> Sums {
        self.tally.sums
    }

    /// The number of entries that a flush would free.
    pub(crate) fn pending(&self) -> usize {
        self.loaded.len() - self.open_names.ids.len() + self.pending_runs
    }

    pub(crate) fn is_open(&self, id: StreamId) -> bool {
        self.loaded_stream(id).is_some_and(|stream| is_open(stream))
    }

    pub(crate) fn open_by_name(&self, name: &str) -> Option<StreamId> {
        self.open_names.ids.get(name).copied()
    }

    pub(crate) fn open_long_name_bytes(&self) -> u64 {
        self.open_names.long_bytes
    }

    pub(crate) fn loaded_stream(&self, id: StreamId) -> Option<&Arc<Stream>> {
        self.loaded.get(&id)?.stream.as_ref()
    }

    pub(crate) fn get(&self, id: StreamId) -> Option<&Arc<Stream>> {
        if let Some(slot) = self.loaded.get(&id) {
            return slot.stream.as_ref();
        }
        self.cache.streams.get(&id).or_else(|| {
            let stream = self.read(id)?;
            let bytes = size_of::<Stream>() + stream.name.len() + size_of_val(stream.runs.recent());
            self.cache.bytes.fetch_add(bytes, Relaxed);
            Some(self.cache.streams.insert(id, Box::new(Arc::new(stream))))
        })
    }

    /// Like [`StreamTable::get`], but does not fill the cache.
    pub(crate) fn peek(&self, id: StreamId) -> Option<Cow<'_, Stream>> {
        match self.loaded.get(&id) {
            Some(slot) => slot.stream.as_deref().map(Cow::Borrowed),
            None => self.read(id).map(Cow::Owned),
        }
    }

    fn read(&self, id: StreamId) -> Option<Stream> {
        let base = self.base.as_ref()?;
        base.get(&Tag::Streams.prefix().key(&id)).map(|bytes| decode(base, id, &bytes))
    }

    /// All streams by id. Does not fill the cache.
    pub(crate) fn scan(&self) -> impl Iterator<Item = Cow<'_, Stream>> {
        self.scan_from(StreamId(0))
    }

    pub(crate) fn scan_from(&self, first: StreamId) -> impl Iterator<Item = Cow<'_, Stream>> {
        let loaded = self.loaded.range::<_, StreamId>(first..);
        let loaded = loaded.map(|(id, slot)| (*id, slot.stream.as_deref().map(Cow::Borrowed)));
        let stored = self.base.iter().flat_map(move |base| {
            let rows = scan_table(
                base,
                Tag::Streams.prefix(),
                &(Bound::Included(first), Bound::Unbounded),
                Order::Ascending,
            );
            rows.map(move |(_, id, bytes)| (id, Cow::Owned(decode(base, id, &bytes))))
        });
        merge(loaded, stored, Order::Ascending).map(|(_, stream)| stream)
    }

    /// Adds a stream whose id is unused.
    pub(crate) fn insert(&mut self, stream: Stream) {
        let id = stream.id;
        self.tally.add(stream.hash_entry(&id));
        self.pending_runs += stream.runs.pending();
        if is_open(&stream) {
            self.open_names.insert(stream.name.clone(), id);
        }
        self.loaded.insert(id, Slot { stream: Some(Arc::new(stream)), is_stored: false });
    }

    pub(crate) fn remove(&mut self, id: StreamId) -> Option<Stream> {
        let stream = self.peek(id)?.into_owned();
        self.tally.remove(stream.hash_entry(&id));
        self.pending_runs -= stream.runs.pending();
        if is_open(&stream) {
            self.open_names.remove(&stream.name);
        }
        match self.base {
            Some(_) => self.loaded.insert(id, Slot { stream: None, is_stored: false }),
            None => self.loaded.remove(&id),
        };
        Some(stream)
    }

    /// Changes a stream, but not its name.
    pub(crate) fn modify<R>(&mut self, id: StreamId, change: impl FnOnce(&mut Stream) -> R) -> Option<R> {
        if !self.loaded.contains_key(&id) {
            let stream = self.cache.streams.get(&id).cloned().or_else(|| self.read(id).map(Arc::new))?;
            self.loaded.insert(id, Slot { stream: Some(stream), is_stored: true });
        }
        let slot = self.loaded.get_mut(&id)?;
        let stream = Arc::make_mut(slot.stream.as_mut()?);
        slot.is_stored = false;
        let was_open = is_open(stream);
        self.tally.remove(stream.hash_entry(&id));
        self.pending_runs -= stream.runs.pending();
        let result = change(stream);
        self.tally.add(stream.hash_entry(&id));
        self.pending_runs += stream.runs.pending();
        match (was_open, is_open(stream)) {
            (false, true) => self.open_names.insert(stream.name.clone(), id),
            (true, false) => self.open_names.remove(&stream.name),
            _ => {}
        }
        Some(result)
    }

    /// Adds the changes to a flush.
    pub(crate) fn write(&self, out: &mut Changes) {
        for (id, slot) in self.loaded.iter().filter(|(_, slot)| !slot.is_stored) {
            out.rows.insert(Tag::Streams.prefix().key(id), slot.stream.as_deref().map(encode));
            slot.stream.iter().for_each(|stream| stream.runs.write(*id, out));
        }
    }

    /// The same table on a base that holds its changes. Visits every open stream, so that none keeps an old base.
    pub(crate) fn flushed(&self, base: &Arc<dyn Base>) -> StreamTable {
        let open =
            self.loaded.values().filter_map(|slot| slot.stream.as_ref()).filter(|stream| is_open(stream));
        let slot = |stream: &Arc<Stream>| Slot {
            stream: Some(rebased(stream, Some(stream), base)),
            is_stored: true,
        };
        let loaded = open.map(|stream| (stream.id, slot(stream))).collect();
        StreamTable { loaded, open_names: self.open_names.clone(), ..StreamTable::open(base, self.tally) }
    }

    /// Switches to a base that holds `earlier`, an earlier version of this table. `flushed` is that version on it.
    pub(crate) fn rebase(&mut self, earlier: &StreamTable, mut flushed: StreamTable, base: &Arc<dyn Base>) {
        let is_same =
            |a: &Slot, b: &Slot| a.stream.as_ref().map(Arc::as_ptr) == b.stream.as_ref().map(Arc::as_ptr);
        for_each_difference(earlier.loaded.iter(), self.loaded.iter(), is_same, |id, slot| {
            let stream = slot.and_then(|slot| slot.stream.as_ref());
            let stream = stream.map(|stream| rebased(stream, earlier.loaded_stream(*id), base));
            flushed.pending_runs += stream.as_ref().map_or(0, |stream| stream.runs.pending());
            flushed.loaded.insert(*id, Slot { stream, is_stored: false });
        });
        *self = StreamTable { open_names: self.open_names.clone(), tally: self.tally, ..flushed };
    }

    /// The tally, computed from scratch.
    #[cfg(test)]
    pub(crate) fn recount(&self) -> Tally {
        let mut tally = Tally::default();
        self.scan().for_each(|stream| tally.add(stream.hash_entry(&stream.id)));
        tally
    }
}

fn rebased(stream: &Arc<Stream>, flushed: Option<&Arc<Stream>>, base: &Arc<dyn Base>) -> Arc<Stream> {
    let mut stream = stream.clone();
    if stream.runs.has_old() {
        let id = stream.id;
        Arc::make_mut(&mut stream).runs.rebase(flushed.map(|it| &it.runs), base, id);
    }
    stream
}

fn encode(stream: &Stream) -> Vec<u8> {
    let header = (&stream.content_type, stream.runs.old());
    let bytes = Encoding::Postcard.append(&header, Vec::with_capacity(256));
    row::append(stream, stream.runs.recent(), bytes)
}

fn decode(base: &Arc<dyn Base>, id: StreamId, bytes: &[u8]) -> Stream {
    let decoded = postcard::take_from_bytes(bytes).and_then(|(header, row)| {
        let (content_type, old): (&str, Option<OldRuns>) = header;
        row::decode(row, content_type.into(), |recent| Runs::open(base, id, old, recent))
    });
    decoded
        .ok()
        .filter(|it| it.id == id)
        .unwrap_or_else(|| base.fail(&format!("stream {id} cannot be decoded")))
}

impl State {
    /// Keeps a value for as long as the cache, so that a query can return a reference to it.
    pub(crate) fn park<T: Send + Sync + 'static>(&self, value: T, bytes: usize) -> &T {
        let cache = &self.streams.cache;
        cache.bytes.fetch_add(size_of::<T>() + bytes, Relaxed);
        cache.parked.push_get(Box::new(value)).downcast_ref().expect("it was parked with this type")
    }
}

impl State {
    /// Whether [`State::trim_cache`] has work to do.
    pub fn cache_is_over_capacity(&self) -> bool {
        self.streams.cache.bytes.load(Relaxed) > CACHE_BYTES
    }

    /// Replaces a full cache. Views that were taken before keep the old one.
    pub fn trim_cache(&mut self) {
        if self.cache_is_over_capacity() {
            self.streams.cache = Arc::default();
        }
    }
}
