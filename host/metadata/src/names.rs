//! Resolves any spelling of a name or prefix to streams.
//!
//! Version 14 compares bytes and stores names as sent. From version 15, new names are stored in canonical form.
//! Older streams keep their names, so several may be equivalent.

use crate::canonical::{canonical_name, canonical_prefix};
use crate::digest::{EntryHash, Sums, hash};
use crate::model::StreamId;
use crate::state::State;
use crate::storage::Order;
use crate::storage::layer::{Layer, Unhashed};
use crate::tenant::Usage;
use crate::version::V15;
use imbl::OrdSet;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// The index of stream names.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Names {
    pub(crate) stored: Layer<Arc<str>, Unhashed<StreamId>>,
    /// The canonical form of each stored name that differs from it.
    pub(crate) aliases: OrdSet<(Arc<str>, StreamId)>,
    /// Only stored, in the engine's head, from which 0.2.0 continues the count.
    pub(crate) long_name_bytes: u64,
}

impl Names {
    fn insert(&mut self, name: &Arc<str>, id: StreamId) {
        let canonical = canonical_name(name);
        if *canonical != **name {
            self.aliases.insert((canonical.into(), id));
        }
        self.stored.insert(name.clone(), Unhashed(id));
        self.long_name_bytes += excess(name);
    }

    fn remove(&mut self, name: &str) {
        if let Some(Unhashed(id)) = self.stored.remove(&name.into()) {
            self.aliases.remove(&(canonical_name(name).into(), id));
            self.long_name_bytes -= excess(name);
        }
    }

    /// The stream with exactly this name.
    pub(crate) fn get(&self, name: &str) -> Option<StreamId> {
        self.stored.get(name).map(|id| id.0)
    }

    pub(crate) fn has_aliases(&self) -> bool {
        !self.aliases.is_empty()
    }

    /// Streams with an equivalent name: the canonical one, then the others from oldest to newest.
    fn equivalent(&self, name: &str) -> impl Iterator<Item = StreamId> {
        let name: Arc<str> = canonical_name(name).into();
        let canonical = self.get(&name);
        let aliases = self.aliases.range((name.clone(), StreamId(0))..=(name, StreamId(u64::MAX)));
        canonical.into_iter().chain(aliases.map(|(_, id)| *id))
    }

    fn aliases_with_prefix(&self, prefix: Arc<str>) -> impl Iterator<Item = StreamId> {
        let aliases = self.aliases.range((prefix.clone(), StreamId(0))..);
        aliases.take_while(move |(name, _)| name.starts_with(&*prefix)).map(|(_, id)| *id)
    }

    /// The names with a prefix that follow `after` in this order.
    fn with_prefix(
        &self,
        prefix: &Arc<str>,
        after: Option<Arc<str>>,
        order: Order,
    ) -> impl Iterator<Item = (Arc<str>, StreamId)> + use<'_> {
        let mut from = Bound::Included(prefix.clone());
        let mut end = end_of_prefix(prefix);
        match (after, order) {
            (Some(after), Order::Ascending) if after >= *prefix => from = Bound::Excluded(after),
            (Some(after), Order::Descending) if end.as_ref().is_none_or(|end| after < *end) => {
                end = Some(after)
            }
            _ => {}
        }
        let to = end.map_or(Bound::Unbounded, Bound::Excluded);
        self.stored.scan((from, to), order).map(|(name, id)| (name, id.0))
    }
}

/// The least text above all that begin with `prefix`.
fn end_of_prefix(prefix: &str) -> Option<Arc<str>> {
    let mut end = prefix.trim_end_matches(char::MAX).to_owned();
    let last = end.pop()?;
    end.extend((last..=char::MAX).nth(1));
    Some(end.into())
}

/// The bytes by which a name is longer than an ordinary one.
pub(crate) fn excess(name: &str) -> u64 {
    name.len().saturating_sub(256) as u64
}

/// A stream that has outlived one with an equivalent name.
impl EntryHash<StreamId> for () {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums::fencing(hash("ambiguous", stream))
    }
}

impl State {
    pub(crate) fn normalizes_names(&self) -> bool {
        self.version >= V15
    }

    /// The bytes beyond the first 256 of the names that stay in memory.
    pub fn resident_long_name_bytes(&self) -> u64 {
        self.streams.open_long_name_bytes()
    }

    /// Whether an open stream has this name. Reads nothing from the disk.
    pub fn is_open_name(&self, name: &str) -> bool {
        self.streams.open_by_name(name).or_else(|| self.streams.open_by_name(&canonical_name(name))).is_some()
    }

    /// The form in which this cluster version compares names and stores new ones.
    pub(crate) fn name_key<'n>(&self, name: &'n str) -> Cow<'n, str> {
        if self.normalizes_names() { canonical_name(name) } else { name.into() }
    }

    /// The stream that a name addresses. An exact stored name wins.
    pub(crate) fn resolve(&self, name: &str) -> Option<StreamId> {
        let names = &self.derived.names;
        match self.streams.open_by_name(name).or_else(|| names.get(name)) {
            None if self.normalizes_names() && (names.has_aliases() || canonical_name(name) != name) => {
                names.equivalent(name).next()
            }
            exact => exact,
        }
    }

    /// Whether two names address the same stream, or will once it is created.
    pub fn is_same_name(&self, a: &str, b: &str) -> bool {
        a == b || (self.name_key(a) == self.name_key(b) && self.resolve(a) == self.resolve(b))
    }

    /// Whether comparing stored names bytewise is sure to find every stream with this prefix.
    pub fn is_exact_prefix(&self, prefix: &str) -> bool {
        !self.normalizes_names()
            || matches!(prefix, "" | "/")
            || (canonical_name(prefix) == prefix
                && self.derived.names.aliases_with_prefix(prefix.into()).next().is_none())
    }

    /// Streams that have this prefix in any spelling and a stored name that follows `after`, ordered by stored name.
    pub(crate) fn resolve_prefix(
        &self,
        mut prefix: Arc<str>,
        after: Option<Arc<str>>,
        order: Order,
    ) -> impl Iterator<Item = StreamId> {
        let names = &self.derived.names;
        let mut others = BTreeMap::new();
        if !self.is_exact_prefix(&prefix) {
            let canonical: Arc<str> = canonical_prefix(&prefix).into();
            let exact = (canonical != prefix).then(|| names.with_prefix(&prefix, after.clone(), order));
            let aliases = names.aliases_with_prefix(canonical.clone()).filter_map(|id| self.stream(id));
            let all =
                aliases.map(|stream| (stream.name.clone(), stream.id)).chain(exact.into_iter().flatten());
            others.extend(all.filter(|(name, _)| {
                !name.starts_with(&*canonical)
                    && after.as_ref().is_none_or(|after| order.precedes(after, name))
            }));
            prefix = canonical;
        }

        let mut others = Vec::from_iter(others);
        if order == Order::Descending {
            others.reverse();
        }

        let mut others = others.into_iter().peekable();
        let mut range = names.with_prefix(&prefix, after, order).peekable();
        std::iter::from_fn(move || {
            let other = others.next_if(|other| range.peek().is_none_or(|next| order.precedes(other, next)));
            other.or_else(|| range.next()).map(|(_, id)| id)
        })
    }

    /// Whether another spelling of this stream's name once addressed a different stream.
    pub fn is_ambiguous(&self, stream: StreamId) -> bool {
        self.ambiguous.get(&stream).is_some()
    }

    /// Indexes the name of a new stream, and counts it for its directories.
    pub(crate) fn add_name(&mut self, name: &Arc<str>, id: StreamId, usage: Usage) {
        self.derived.names.insert(name, id);
        self.derived.change_usage(name, Usage::default(), usage);
    }

    /// Frees the name of a removed stream. Its spellings may now address an equivalent stream.
    pub(crate) fn remove_name(&mut self, name: &str) {
        let equivalent: Vec<StreamId> = self.derived.names.equivalent(name).collect();
        let before = (self.normalizes_names() && equivalent.len() > 1).then(|| self.clone());
        self.derived.names.remove(name);
        let Some(before) = before else { return };
        for stream in equivalent.into_iter().filter_map(|id| before.stream(id)) {
            if *stream.name != *name {
                self.ambiguous.insert(stream.id, ());
            }
            for subscription in before.possible_followers(&stream.name) {
                self.update_followed(&before, subscription, [stream]);
            }
        }
    }
}
