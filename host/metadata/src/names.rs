//! Resolves any spelling of a name or prefix to streams.
//!
//! Version 14 compares bytes and stores names as sent. From version 15, new names are stored in canonical form.
//! Older streams keep their names, so several may be equivalent.

use crate::canonical::{canonical_name, canonical_prefix};
use crate::digest::{EntryHash, Sums, hash};
use crate::model::StreamId;
use crate::packed::NameTree;
use crate::state::State;
use crate::tenant::Usage;
use crate::version::V15;
use imbl::OrdSet;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The index of stream names.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Names {
    pub(crate) stored: NameTree,
    /// The canonical form of each stored name that differs from it.
    aliases: OrdSet<(Arc<str>, StreamId)>,
    long_name_bytes: u64,
}

impl Names {
    pub(crate) fn insert(&mut self, name: &str, id: StreamId, usage: Usage) {
        let canonical = canonical_name(name);
        if *canonical != *name {
            self.aliases.insert((canonical.into(), id));
        }
        self.stored.insert(name, id, usage);
        self.long_name_bytes += excess(name);
    }

    fn remove(&mut self, name: &str) {
        if let Some(id) = self.stored.remove(name) {
            self.aliases.remove(&(canonical_name(name).into(), id));
            self.long_name_bytes -= excess(name);
        }
    }

    pub(crate) fn has_aliases(&self) -> bool {
        !self.aliases.is_empty()
    }

    /// Streams with an equivalent name: the canonical one, then the others from oldest to newest.
    fn equivalent(&self, name: &str) -> impl Iterator<Item = StreamId> {
        let name: Arc<str> = canonical_name(name).into();
        let canonical = self.stored.get(&name);
        let aliases = self.aliases.range((name.clone(), StreamId(0))..=(name, StreamId(u64::MAX)));
        canonical.into_iter().chain(aliases.map(|(_, id)| *id))
    }

    fn aliases_with_prefix(&self, prefix: Arc<str>) -> impl Iterator<Item = StreamId> {
        let aliases = self.aliases.range((prefix.clone(), StreamId(0))..);
        aliases.take_while(move |(name, _)| name.starts_with(&*prefix)).map(|(_, id)| *id)
    }

    fn with_prefix(
        &self,
        prefix: Arc<str>,
        after: Option<Arc<str>>,
    ) -> impl Iterator<Item = (&[u8], StreamId)> {
        let names = self.stored.iter_from(after.as_deref().unwrap_or_default().max(&*prefix));
        names
            .skip_while(move |(name, _)| Some(*name) == after.as_deref().map(str::as_bytes))
            .take_while(move |(name, _)| name.starts_with(prefix.as_bytes()))
    }
}

/// The bytes by which a name is longer than an ordinary one.
fn excess(name: &str) -> u64 {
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

    /// The bytes of all names beyond their first 256.
    pub fn long_name_bytes(&self) -> u64 {
        self.derived.names.long_name_bytes
    }

    /// The form in which this cluster version compares names and stores new ones.
    pub(crate) fn name_key<'n>(&self, name: &'n str) -> Cow<'n, str> {
        if self.normalizes_names() { canonical_name(name) } else { name.into() }
    }

    /// The stream that a name addresses. An exact stored name wins.
    pub(crate) fn resolve(&self, name: &str) -> Option<StreamId> {
        let names = &self.derived.names;
        match names.stored.get(name) {
            None if self.normalizes_names() && (names.has_aliases() || canonical_name(name) != name) => {
                names.equivalent(name).next()
            }
            exact => exact,
        }
    }

    /// Whether two names address the same stream, or will once it is created.
    #[doc(hidden)]
    pub fn is_same_name(&self, a: &str, b: &str) -> bool {
        a == b || (self.name_key(a) == self.name_key(b) && self.resolve(a) == self.resolve(b))
    }

    /// Whether comparing stored names bytewise is sure to find every stream with this prefix.
    #[doc(hidden)]
    pub fn is_exact_prefix(&self, prefix: &str) -> bool {
        !self.normalizes_names()
            || matches!(prefix, "" | "/")
            || (canonical_name(prefix) == prefix
                && self.derived.names.aliases_with_prefix(prefix.into()).next().is_none())
    }

    /// Streams that have this prefix in any spelling and a stored name above `after`, ordered by stored name.
    pub(crate) fn resolve_prefix(
        &self,
        mut prefix: Arc<str>,
        after: Option<Arc<str>>,
    ) -> impl Iterator<Item = StreamId> {
        let (names, mut others) = (&self.derived.names, BTreeMap::new());
        if !self.is_exact_prefix(&prefix) {
            let canonical: Arc<str> = canonical_prefix(&prefix).into();
            let exact = (canonical != prefix).then(|| names.with_prefix(prefix, after.clone()));
            let aliases = names.aliases_with_prefix(canonical.clone()).filter_map(|id| self.stream(id));
            let all =
                aliases.map(|stream| (stream.name.as_bytes(), stream.id)).chain(exact.into_iter().flatten());
            let after = after.as_deref().map(str::as_bytes);
            others.extend(
                all.filter(|(name, _)| !name.starts_with(canonical.as_bytes()) && Some(*name) > after),
            );
            prefix = canonical;
        }
        let (mut range, mut others) =
            (names.with_prefix(prefix, after).peekable(), others.into_iter().peekable());
        std::iter::from_fn(move || {
            let other = others.next_if(|other| range.peek().is_none_or(|next| other < next));
            other.or_else(|| range.next()).map(|(_, id)| id)
        })
    }

    /// Whether another spelling of this stream's name once addressed a different stream.
    #[doc(hidden)]
    pub fn is_ambiguous(&self, stream: StreamId) -> bool {
        self.ambiguous.get(&stream).is_some()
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
