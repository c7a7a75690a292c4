//! A persistent map of streams by id, with the sums of their hashes. Those of the runs are kept apart.
//!
//! A `Stream` takes about 350 bytes, so one that is not open is stored as a [`row`]. A lookup decodes the row
//! and caches the result beside it. The cache affects no query, digest or snapshot.

use super::{List, row};
use crate::digest::{EntryHash, Sums};
use crate::model::{Ownership, Stream, StreamId};
use crate::state::State;
use imbl::OrdMap;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// Consecutive ids per page.
const PAGE_IDS: u64 = u64::BITS as u64;
/// Larger streams stay decoded, which bounds the cost of a lookup and of copying a page.
const MAX_ROW_RUNS: usize = 32;
const MAX_ROW_BYTES: usize = 1 << 10;
/// Decoded rows that eviction keeps.
const CACHE_CAPACITY: usize = 8_192;
/// Limits one eviction to a few milliseconds.
const EVICTION_BATCH: usize = 4_096;

#[derive(Clone, Debug, Default)]
pub(crate) struct StreamTable {
    pages: OrdMap<u64, Arc<Page>>,
    sums: Sums,
    /// The rows that lookups have decoded, oldest first. Clones share it because they share pages.
    cached: Arc<Mutex<VecDeque<StreamId>>>,
}

#[derive(Clone, Debug, Default)]
struct Page {
    /// One bit for each id that has a slot.
    present: u64,
    /// In id order. If a row is empty, its slot holds the only copy of the stream.
    rows: List<Slot>,
    content_types: Vec<Arc<str>>,
}

#[derive(Clone, Debug, Default)]
struct Slot {
    stream: OnceLock<Arc<Stream>>,
    /// An index into `Page::content_types`.
    content_type: usize,
}

fn page_number(id: StreamId) -> u64 {
    id.0 / PAGE_IDS
}

fn bit(id: StreamId) -> u64 {
    1 << (id.0 % PAGE_IDS)
}

impl Page {
    fn index(&self, id: StreamId) -> usize {
        (self.present & (bit(id) - 1)).count_ones() as usize
    }

    fn find(&self, id: StreamId) -> Option<usize> {
        (self.present & bit(id) != 0).then(|| self.index(id))
    }

    fn content_type(&self, index: usize) -> &Arc<str> {
        &self.content_types[self.rows.values[index].content_type]
    }

    /// Reads a stream without caching it.
    fn read(&self, index: usize) -> Cow<'_, Stream> {
        match self.rows.values[index].stream.get() {
            Some(stream) => Cow::Borrowed(&**stream),
            None => {
                let stream = row::decode(self.rows.bytes(index), self.content_type(index).clone());
                Cow::Owned(stream.expect("the table encoded this row"))
            }
        }
    }

    fn write(&mut self, index: usize, stream: Stream) {
        let known = self.content_types.iter().position(|known| *known == stream.content_type);
        let content_type = known.unwrap_or_else(|| {
            self.content_types.push(stream.content_type.clone());
            self.content_types.len() - 1
        });
        let packs = !matches!(stream.ownership, Ownership::Opened(_)) && stream.runs.len() <= MAX_ROW_RUNS;
        let row = packs.then(|| row::encode(&stream)).filter(|row| row.len() <= MAX_ROW_BYTES);
        self.rows.set_bytes(index, row.as_deref().unwrap_or_default());
        let stream = if row.is_some() { OnceLock::new() } else { Arc::new(stream).into() };
        self.rows.values[index] = Slot { stream, content_type };
    }
}

impl StreamTable {
    pub(crate) fn sums(&self) -> Sums {
        self.sums
    }

    /// Visits every page.
    pub(crate) fn count(&self) -> usize {
        self.pages.values().map(|page| page.rows.len()).sum()
    }

    pub(crate) fn contains(&self, id: StreamId) -> bool {
        self.find(id).is_some()
    }

    pub(crate) fn get(&self, id: StreamId) -> Option<&Arc<Stream>> {
        let (page, index) = self.find(id)?;
        let cell = &page.rows.values[index].stream;
        if cell.get().is_none() && cell.set(Arc::new(page.read(index).into_owned())).is_ok() {
            self.cached().push_back(id);
        }
        cell.get()
    }

    /// Like [`StreamTable::get`], but does not fill the cache.
    pub(crate) fn peek(&self, id: StreamId) -> Option<Cow<'_, Stream>> {
        self.find(id).map(|(page, index)| page.read(index))
    }

    /// All streams by id. Does not fill the cache.
    pub(crate) fn scan(&self) -> impl Iterator<Item = Cow<'_, Stream>> {
        self.slots().map(|(page, index)| page.read(index))
    }

    /// The content type and row of all streams, by id.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&Arc<str>, Cow<'_, [u8]>)> {
        self.slots().map(|(page, index)| {
            let row = match page.rows.bytes(index) {
                [] => Cow::Owned(row::encode(&page.read(index))),
                row => Cow::Borrowed(row),
            };
            (page.content_type(index), row)
        })
    }

    /// Adds a stream, or replaces the one with its id.
    pub(crate) fn insert(&mut self, stream: Stream) {
        let id = stream.id;
        self.remove(id);
        self.sums.add(stream.hash_entry(&id));
        let page = Arc::make_mut(self.pages.entry(page_number(id)).or_default());
        let index = page.index(id);
        page.present |= bit(id);
        page.rows.insert(index, &[], Slot::default());
        page.write(index, stream);
    }

    pub(crate) fn remove(&mut self, id: StreamId) -> Option<Stream> {
        let (page, index) = self.find_mut(id)?;
        let stream = page.read(index).into_owned();
        page.rows.remove(index);
        page.present &= !bit(id);
        if page.present == 0 {
            self.pages.remove(&page_number(id));
        }
        self.sums.sub(stream.hash_entry(&id));
        Some(stream)
    }

    /// Changes a stream.
    pub(crate) fn modify<R>(&mut self, id: StreamId, change: impl FnOnce(&mut Stream) -> R) -> Option<R> {
        let (page, index) = self.find_mut(id)?;
        let owned = page.rows.values[index].stream.take().map(Arc::unwrap_or_clone);
        let mut stream = owned.unwrap_or_else(|| page.read(index).into_owned());
        let old = stream.hash_entry(&id);
        let result = change(&mut stream);
        let new = stream.hash_entry(&id);
        page.write(index, stream);
        self.sums.sub(old);
        self.sums.add(new);
        Some(result)
    }

    /// The sums, computed from scratch.
    #[cfg(test)]
    pub(crate) fn recomputed(&self) -> Sums {
        let mut sums = Sums::default();
        for stream in self.scan() {
            sums.add(stream.hash_entry(&stream.id));
        }
        sums
    }

    fn slots(&self) -> impl Iterator<Item = (&Page, usize)> {
        self.pages.values().flat_map(|page| (0..page.rows.len()).map(move |index| (&**page, index)))
    }

    fn find(&self, id: StreamId) -> Option<(&Page, usize)> {
        let page = self.pages.get(&page_number(id))?;
        Some((&**page, page.find(id)?))
    }

    fn find_mut(&mut self, id: StreamId) -> Option<(&mut Page, usize)> {
        let page = self.pages.get_mut(&page_number(id))?;
        let index = page.find(id)?;
        Some((Arc::make_mut(page), index))
    }

    fn cached(&self) -> MutexGuard<'_, VecDeque<StreamId>> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn evict(&mut self, keep: usize) {
        let ids: Vec<StreamId> = {
            let mut cached = self.cached();
            let excess = cached.len().saturating_sub(keep);
            cached.drain(..excess.min(EVICTION_BATCH)).collect()
        };
        for id in ids {
            // The stream may have been opened since the lookup.
            if let Some((page, index)) = self.find_mut(id)
                && !page.rows.bytes(index).is_empty()
            {
                page.rows.values[index].stream.take();
            }
        }
    }
}

#[doc(hidden)]
impl State {
    /// Whether [`State::trim_cache`] has work to do.
    pub fn cache_is_over_capacity(&self) -> bool {
        self.streams.cached().len() > CACHE_CAPACITY
    }

    /// Evicts a batch of the streams that lookups in this state and its views have decoded. Call it only on
    /// the state that future views derive from.
    pub fn trim_cache(&mut self) {
        self.streams.evict(CACHE_CAPACITY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Cluster, run, session};
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::sync::LazyLock;

    fn stream(id: u64) -> Stream {
        static TEMPLATE: LazyLock<Stream> = LazyLock::new(|| {
            let mut cluster = Cluster::of(1);
            let id = cluster.create(session(1, 100), "/s");
            cluster.stream(id).clone()
        });
        let (name, content_type) = (format!("/s{id}").into(), format!("text/{}", id % 3).into());
        Stream { id: StreamId(id), offsets: StreamId(id), name, content_type, ..TEMPLATE.clone() }
    }

    fn decoded(table: &StreamTable) -> usize {
        table.slots().filter(|(page, index)| page.rows.values[*index].stream.get().is_some()).count()
    }

    #[test]
    fn lookups_decode_and_eviction_repacks() {
        let (mut state, count) = (State::new(), CACHE_CAPACITY + EVICTION_BATCH + 10);
        (0..count as u64).for_each(|id| state.restore_stream(stream(id)));
        assert!(state.streams.rows().all(|(_, row)| row.len() < 32));
        assert_eq!(state.pieces_in(|_| true).count(), 0);
        let snapshot = crate::snapshot::encode(&state);
        assert_eq!(decoded(&state.streams), 0);

        let view = state.view();
        assert_eq!(view.streams_by_name(None, "").count(), count);
        assert_eq!(decoded(&state.streams), count);
        for left in [CACHE_CAPACITY + 10, CACHE_CAPACITY] {
            assert!(view.cache_is_over_capacity());
            state.trim_cache();
            assert_eq!(decoded(&state.streams), left);
        }
        assert!(!view.cache_is_over_capacity());
        assert_eq!(crate::snapshot::encode(&state), snapshot);
    }

    proptest! {
        #[test]
        fn every_version_matches_a_plain_map(
            steps in proptest::collection::vec((prop_oneof![60..68u64, Just(u64::MAX)], 0..8, 0..40u64), 0..100),
        ) {
            let (mut table, mut model, mut versions) = (StreamTable::default(), BTreeMap::new(), Vec::new());
            for (number, action, size) in steps {
                let (id, owner) = (StreamId(number), session(1, 100));
                let change = |stream: &mut Stream| match action {
                    4 => stream.ownership = Ownership::Opened(owner),
                    5 => stream.ownership = Ownership::Closed(owner.node),
                    6 => stream.name = "x".repeat(size as usize * 40).into(),
                    _ => (stream.touched_ms, stream.offsets) = (size, StreamId(size)),
                };
                match action {
                    0 => {
                        let runs = (0..size).map(|n| run(owner, n, n, n + 1)).collect();
                        model.insert(id, Stream { runs, ..stream(number) });
                        table.insert(model[&id].clone());
                    }
                    1 => prop_assert_eq!(table.remove(id), model.remove(&id)),
                    2 => prop_assert_eq!(table.get(id).map(|stream| &**stream), model.get(&id)),
                    3 => table.evict(0),
                    _ => prop_assert_eq!(table.modify(id, change), model.get_mut(&id).map(change)),
                }
                if size % 4 == 0 {
                    versions.push((table.clone(), model.clone()));
                }
            }
            for (table, model) in versions {
                prop_assert_eq!(table.count(), model.len());
                prop_assert_eq!(table.sums(), table.recomputed());
                prop_assert!(table.pages.values().all(|page| page.present != 0));
                prop_assert!(table.scan().map(Cow::into_owned).eq(model.into_values()));
            }
        }
    }
}
