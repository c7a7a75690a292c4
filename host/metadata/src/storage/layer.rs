//! A persistent map whose older entries are in a base.

use super::key::{Key, Prefix, WriteKey};
use super::{Base, Changes, Order, Scan, for_each_difference, is_empty, merge};
use crate::digest::{EntryHash, Sums};
use crate::model::StreamId;
use imbl::OrdMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::borrow::Borrow;
use std::fmt;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

/// The value of a [`Layer`].
pub(crate) trait Value<K>: Clone + PartialEq + Serialize + DeserializeOwned + EntryHash<K> {}

impl<K, V: Clone + PartialEq + Serialize + DeserializeOwned + EntryHash<K>> Value<K> for V {}

/// A value of a derived table, which is in no digest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Unhashed<V>(pub(crate) V);

impl<K, V> EntryHash<K> for Unhashed<V> {
    fn hash_entry(&self, _: &K) -> Sums {
        Sums::default()
    }
}

/// A derived set.
pub(crate) type Index<K> = Layer<K, Unhashed<()>>;

/// The number of a table's entries, and the sums of their hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) len: u64,
    pub(crate) sums: Sums,
}

impl Tally {
    pub(crate) fn add(&mut self, sums: Sums) {
        self.len += 1;
        self.sums.add(sums);
    }

    pub(crate) fn remove(&mut self, sums: Sums) {
        self.len -= 1;
        self.sums.sub(sums);
    }
}

#[derive(Clone)]
pub(crate) struct Layer<K, V> {
    /// `None` hides a stored entry.
    changes: OrdMap<K, Option<V>>,
    /// `None` if the base has no entry of this table.
    stored: Option<(Arc<dyn Base>, Prefix)>,
    tally: Tally,
}

impl<K: Key, V: Value<K>> Layer<K, V> {
    pub(crate) fn new() -> Self {
        Layer { changes: OrdMap::new(), stored: None, tally: Tally::default() }
    }

    /// The table as it is in a base.
    pub(crate) fn open(base: &Arc<dyn Base>, prefix: Prefix, tally: Tally) -> Self {
        Layer { changes: OrdMap::new(), stored: (tally.len > 0).then(|| (base.clone(), prefix)), tally }
    }

    pub(crate) fn tally(&self) -> Tally {
        self.tally
    }

    pub(crate) fn sums(&self) -> Sums {
        self.tally.sums
    }

    pub(crate) fn len(&self) -> u64 {
        self.tally.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tally.len == 0
    }

    /// The number of entries that are in memory.
    pub(crate) fn pending(&self) -> usize {
        self.changes.len()
    }

    /// Whether a flush has nothing to do here.
    pub(crate) fn is_unused(&self) -> bool {
        self.changes.is_empty() && self.stored.is_none()
    }

    pub(crate) fn get<Q: Ord + WriteKey + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        if let Some(changed) = self.changes.get(key) {
            return changed.clone();
        }
        let (base, prefix) = self.stored.as_ref()?;
        base.get(&prefix.key(key)).map(|bytes| decode(&**base, &bytes))
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Inserts or replaces an entry.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        let old = self.get(&key);
        self.replace(key, old.as_ref(), Some(value));
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let old = self.get(key)?;
        self.replace(key.clone(), Some(&old), None);
        Some(old)
    }

    /// Changes an entry whose current value the caller knows, which saves a read.
    pub(crate) fn replace(&mut self, key: K, old: Option<&V>, new: Option<V>) {
        if old == new.as_ref() {
            return;
        }
        if let Some(old) = old {
            self.tally.remove(old.hash_entry(&key));
        }
        if let Some(new) = &new {
            self.tally.add(new.hash_entry(&key));
        }
        if new.is_none() && self.stored.is_none() {
            self.changes.remove(&key);
        } else {
            self.changes.insert(key, new);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (K, V)> + use<'_, K, V> {
        self.range(..)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = K> + use<'_, K, V> {
        self.iter().map(|(key, _)| key)
    }

    pub(crate) fn range<R: RangeBounds<K>>(
        &self,
        range: R,
    ) -> impl Iterator<Item = (K, V)> + use<'_, K, V, R> {
        self.scan((range.start_bound().cloned(), range.end_bound().cloned()), Order::Ascending)
    }

    /// The entries of a range, last first.
    pub(crate) fn range_back<R: RangeBounds<K>>(
        &self,
        range: R,
    ) -> impl Iterator<Item = (K, V)> + use<'_, K, V, R> {
        self.scan((range.start_bound().cloned(), range.end_bound().cloned()), Order::Descending)
    }

    pub(crate) fn scan(
        &self,
        range: (Bound<K>, Bound<K>),
        order: Order,
    ) -> impl Iterator<Item = (K, V)> + use<'_, K, V> {
        let has_keys = !is_empty((range.0.as_ref(), range.1.as_ref()));
        let stored = self.stored.as_ref().map(|(base, prefix)| scan_table(base, *prefix, &range, order));
        let stored = stored.into_iter().flatten().map(|(base, key, value)| (key, decode(base, &value)));
        let mut changes = has_keys.then(|| self.changes.range::<_, K>(range));
        let changes = std::iter::from_fn(move || match order {
            Order::Ascending => changes.as_mut()?.next(),
            Order::Descending => changes.as_mut()?.next_back(),
        });
        merge(changes.map(|(key, value)| (key.clone(), value.clone())), stored, order)
    }

    /// Adds the changes to a flush.
    pub(crate) fn write(&self, prefix: Prefix, out: &mut Changes) {
        for (key, value) in &self.changes {
            out.rows.insert(prefix.key(key), value.as_ref().map(encode));
        }
    }

    /// Switches to a base that holds `flushed`, an earlier version of this table. `None` stands for one that had no
    /// changes.
    pub(crate) fn rebase(&mut self, flushed: Option<&Self>, base: &Arc<dyn Base>, prefix: Prefix) {
        let is_stored = flushed.map_or(self.stored.is_some(), |flushed| !flushed.is_empty());
        self.stored = is_stored.then(|| (base.clone(), prefix));
        let Some(flushed) = flushed else { return };
        let mut later = OrdMap::new();
        for_each_difference(flushed.changes.iter(), self.changes.iter(), PartialEq::eq, |key, value| {
            later.insert(key.clone(), value.cloned().flatten());
        });
        self.changes = later;
    }

    /// The tally, computed from scratch.
    pub(crate) fn recount(&self) -> Tally {
        let mut tally = Tally::default();
        self.iter().for_each(|(key, value)| tally.add(value.hash_entry(&key)));
        tally
    }
}

impl<K: Key> Index<K> {
    /// Records whether a key is in the set, given whether it was.
    pub(crate) fn update(&mut self, key: K, was_member: bool, is_member: bool) {
        let member = Unhashed(());
        self.replace(key, was_member.then_some(&member), is_member.then_some(member));
    }

    /// Moves an element from one key to another.
    pub(crate) fn rekey(&mut self, old: Option<K>, new: Option<K>) {
        if old == new {
            return;
        }
        if let Some(key) = old {
            self.update(key, true, false);
        }
        if let Some(key) = new {
            self.update(key, false, true);
        }
    }
}

impl Index<(u64, StreamId)> {
    /// The keys of a schedule that follow `after`, and whose time is at most `now`.
    pub(crate) fn due(
        &self,
        now: u64,
        after: Option<(u64, StreamId)>,
    ) -> impl Iterator<Item = (u64, StreamId)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let to = Bound::Included((now, StreamId(u64::MAX)));
        self.range((from, to)).map(|(key, _)| key)
    }
}

/// The stored entries of one table within a range, with their values still encoded.
pub(crate) fn scan_table<'a, K: Key>(
    base: &'a Arc<dyn Base>,
    prefix: Prefix,
    range: &(Bound<K>, Bound<K>),
    order: Order,
) -> impl Iterator<Item = (&'a dyn Base, K, Vec<u8>)> + use<'a, K> {
    let encode = |bound: &Bound<K>, otherwise: Vec<u8>| match bound {
        Bound::Unbounded => Bound::Included(otherwise),
        bound => bound.as_ref().map(|key| prefix.key(key)),
    };
    let from = encode(&range.0, prefix.bytes());
    let to = encode(&range.1, prefix.end());
    let prefix_len = prefix.bytes().len();
    Scan::new(Some(base.clone()), from, to, order).map(move |(key, value)| {
        let mut rest = &key[prefix_len..];
        let key = K::read(&mut rest).filter(|_| rest.is_empty());
        (&**base, key.unwrap_or_else(|| base.fail("a key cannot be decoded")), value)
    })
}

fn encode<V: Serialize>(value: &V) -> Vec<u8> {
    postcard::to_vec(value).expect("serializing to memory cannot fail")
}

fn decode<V: DeserializeOwned>(base: &dyn Base, bytes: &[u8]) -> V {
    postcard::from_bytes(bytes)
        .unwrap_or_else(|error| base.fail(&format!("a row cannot be decoded: {error}")))
}

impl<K: Key, V: Value<K>> Default for Layer<K, V> {
    fn default() -> Self {
        Layer::new()
    }
}

impl<K: Key, V: Value<K>> FromIterator<(K, V)> for Layer<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut layer = Layer::new();
        entries.into_iter().for_each(|(key, value)| layer.insert(key, value));
        layer
    }
}

impl<K: Key, V: Value<K>> PartialEq for Layer<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.tally == other.tally && self.iter().eq(other.iter())
    }
}

/// Does not read the base.
impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for Layer<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Layer").field("len", &self.tally.len).field("changes", &self.changes).finish()
    }
}
