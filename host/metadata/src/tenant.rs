//! Usage and quotas by prefix. See `docs/design/lifecycle.md`.
//!
//! A prefix is a canonical path without a trailing slash, so the root is empty. `/a` covers `/a` and `/a/b`, but
//! not `/ab`.

use crate::access::RateLimits;
use crate::digest::{EntryHash, Sums, hash, sha256};
use crate::extension::{extension, is_default};
use crate::model::{Digest, Position, Stream};
use crate::state::{Derived, State};
use crate::storage::layer::Unhashed;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

/// Maximum number of prefixes on which a quota is set.
pub const MAX_QUOTAS: usize = 100_000;

/// A longer directory is abbreviated in its key, so that a deep name does not store many copies of itself.
const MAX_DIRECTORY_KEY: usize = 128;

/// What the streams of a prefix hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// Streams that are not deleted.
    pub streams: u64,
    /// The sum of their [`Stream::retained_bytes`], including that of deleted streams.
    pub bytes: u64,
}

/// The limits of a prefix. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Quota {
    /// Streams.
    pub streams: Option<u64>,
    /// Retained bytes.
    pub bytes: Option<u64>,
    /// Live readers on each node.
    pub live_readers: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    added: QuotaExtension,
}

extension! {
    /// The fields that were added to [`Quota`].
    #[derive(Copy, Eq)]
    struct QuotaExtension {
        /// Since version 23.
        1 => rates: RateLimits,
    }
}

/// The quotas that are set on one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Quotas {
    pub(crate) own: Option<Quota>,
    /// For each segment below the prefix that has none of its own.
    pub(crate) each: Option<Quota>,
}

/// A prefix with a quota, and its place in the list of all of them.
pub struct LimitedPrefix<'a> {
    /// The limited prefix.
    pub prefix: &'a str,
    /// Its limits.
    pub quota: Quota,
    /// The prefix on which the quota is set.
    pub set_on: &'a str,
    /// The first name in a segment that has the quota from its parent, and otherwise empty.
    pub first_name: &'a str,
}

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Resource {
    /// Streams.
    Streams,
    /// Retained bytes.
    Bytes,
    /// Live readers on one node.
    LiveReaders,
}

/// A quota that has been reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub struct QuotaExceeded {
    /// The prefix, with a trailing slash.
    pub prefix: String,
    /// What is limited.
    pub resource: Resource,
    /// The limit.
    pub limit: u64,
    /// The current use.
    pub usage: u64,
}

impl Usage {
    pub(crate) fn of(stream: &Stream) -> Usage {
        Usage { streams: (!stream.deleted).into(), bytes: stream.retained_bytes() }
    }

    // Wrapping keeps the sums reversible, whatever sizes a corrupt snapshot holds.
    pub(crate) fn plus(self, other: Usage) -> Usage {
        Usage {
            streams: self.streams.wrapping_add(other.streams),
            bytes: self.bytes.wrapping_add(other.bytes),
        }
    }

    pub(crate) fn minus(self, other: Usage) -> Usage {
        Usage {
            streams: self.streams.wrapping_sub(other.streams),
            bytes: self.bytes.wrapping_sub(other.bytes),
        }
    }
}

impl Quota {
    /// A quota with these limits.
    pub fn new(streams: Option<u64>, bytes: Option<u64>, live_readers: Option<u64>) -> Quota {
        Quota { streams, bytes, live_readers, added: QuotaExtension::default() }
    }

    /// The same quota with these rates.
    pub fn with_rates(self, rates: RateLimits) -> Quota {
        Quota { added: QuotaExtension { rates }, ..self }
    }

    /// What the prefix may use of each node per second.
    pub fn rates(&self) -> RateLimits {
        self.added.rates
    }
}

impl Resource {
    /// Its name in JSON and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Resource::Streams => "streams",
            Resource::Bytes => "bytes",
            Resource::LiveReaders => "live_readers",
        }
    }

    /// Fails if `usage` leaves no room below `limit`.
    pub fn check(self, prefix: &str, limit: Option<u64>, usage: u64) -> Result<(), QuotaExceeded> {
        match limit.filter(|limit| usage >= *limit) {
            Some(limit) => Err(QuotaExceeded { prefix: format!("{prefix}/"), resource: self, limit, usage }),
            None => Ok(()),
        }
    }
}

impl fmt::Display for QuotaExceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let QuotaExceeded { prefix, resource, limit, usage } = self;
        let (unit, remedy) = match resource {
            Resource::Streams => ("streams", "delete streams"),
            Resource::Bytes => ("bytes", "delete or trim streams"),
            Resource::LiveReaders => ("live readers on this node", "close other readers"),
        };
        write!(
            f,
            "quota exceeded: {prefix} uses {usage} of {limit} {unit}; {remedy}, or have the quota raised"
        )
    }
}

impl EntryHash<String> for Quotas {
    fn hash_entry(&self, prefix: &String) -> Sums {
        Sums::fencing(hash("quotas", &(prefix, self)))
    }
}

impl Stream {
    /// The committed bytes that are stored for this stream. Data that a fork inherits counts for its source, also
    /// after the source has trimmed or deleted it.
    pub fn retained_bytes(&self) -> u64 {
        if self.forks > 0 {
            return self.runs.bytes();
        }
        let first = self.fork.map_or(Position(0), |fork| fork.at).max(self.start);
        self.end.0.saturating_sub(first.0)
    }
}

/// Abbreviated keys are longer than all others, so the two kinds cannot collide.
fn directory_key(directory: &str) -> Arc<str> {
    if directory.len() <= MAX_DIRECTORY_KEY {
        return directory.into();
    }
    let start = &directory[..directory.floor_char_boundary(MAX_DIRECTORY_KEY)];
    format!("{start}{}", sha256(directory.as_bytes())).into()
}

impl Derived {
    /// Updates each directory above a stream whose usage has changed.
    pub(crate) fn change_usage(&mut self, name: &str, old: Usage, new: Usage) {
        if old == new {
            return;
        }
        for (at, _) in name.match_indices('/') {
            let key = directory_key(&name[..at]);
            let stored = self.usage.get(&key);
            let Unhashed((streams, bytes)) = stored.unwrap_or_default();
            let total = Usage { streams, bytes }.minus(old).plus(new);
            let row = (total != Usage::default()).then_some(Unhashed((total.streams, total.bytes)));
            self.usage.replace(key, stored.as_ref(), row);
        }
    }
}

impl State {
    /// The usage of a prefix. Takes logarithmic time.
    pub fn usage(&self, prefix: &str) -> Usage {
        let Unhashed((streams, bytes)) = self.derived.usage.get(&directory_key(prefix)).unwrap_or_default();
        let own = self.derived.names.get(prefix).and_then(|id| self.peek_stream(id));
        Usage { streams, bytes }.plus(own.as_deref().map(Usage::of).unwrap_or_default())
    }

    /// The segments directly below a prefix that have streams, each with the first name in it. Starts at the
    /// segment whose first name is at least `from`.
    pub fn segments<'a>(
        &'a self,
        prefix: &str,
        from: &str,
    ) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        let names = &self.derived.names;
        let parent = format!("{prefix}/");
        let names_from = move |first: &str| names.stored.range(Arc::<str>::from(first)..);
        let mut rest = names_from(from.max(&parent));
        std::iter::from_fn(move || {
            loop {
                let name = rest.next()?.0;
                let bytes = name.len();
                let name: &str = self.park(name, bytes);
                let Some(length) = name.strip_prefix(&parent)?.find('/') else { return Some((name, name)) };
                let segment = &name[..parent.len() + length];
                // `0` follows `/`.
                rest = names_from(&format!("{segment}0"));
                // A stream with the segment's own name has reported it already.
                if names.get(segment).is_none() {
                    return Some((segment, name));
                }
            }
        })
    }

    /// The quotas as they were set, by prefix. The flag marks those that apply to each segment below it.
    pub fn quotas(&self) -> impl Iterator<Item = (&str, bool, Quota)> {
        self.quotas.map().iter().flat_map(|(prefix, quotas)| {
            let both = [(false, quotas.own), (true, quotas.each)];
            both.into_iter().filter_map(|(each, quota)| Some((prefix.as_str(), each, quota?)))
        })
    }

    /// Whether any prefix has a quota.
    pub fn has_quotas(&self) -> bool {
        !self.quotas.map().is_empty()
    }

    /// A value that changes whenever a quota does.
    pub fn quotas_version(&self) -> Digest {
        self.quotas.sums().digests().fencing
    }

    /// The quota of exactly this prefix: its own, or else the one for each segment below its parent.
    pub fn quota(&self, prefix: &str) -> Option<Quota> {
        let table = self.quotas.map();
        let own = table.get(prefix).and_then(|quotas| quotas.own);
        own.or_else(|| table.get(prefix.rsplit_once('/')?.0)?.each)
    }

    /// The quota that is set for each segment below a prefix.
    pub fn quota_of_each(&self, prefix: &str) -> Option<Quota> {
        self.quotas.map().get(prefix)?.each
    }

    /// The prefixes with a quota that cover a canonical name, shortest first. All of them apply.
    pub fn quotas_for<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, Quota)> {
        let table = self.quotas.map();
        let mut each = None;
        let prefixes = name.match_indices('/').map(|(at, _)| &name[..at]).chain([name]);
        prefixes.take_while(|_| !table.is_empty()).filter_map(move |prefix| {
            let quotas = table.get(prefix).copied().unwrap_or_default();
            let inherited = std::mem::replace(&mut each, quotas.each);
            Some((prefix, quotas.own.or(inherited)?))
        })
    }

    /// Every prefix that has a quota of its own, and every segment with streams that has one from its parent.
    /// Starts at the item with this `set_on` and `first_name`.
    pub fn limited_prefixes_from<'a>(
        &'a self,
        from: &'a str,
        name: &'a str,
    ) -> impl Iterator<Item = LimitedPrefix<'a>> {
        let rest = self.quotas.map().range::<_, str>((Bound::Included(from), Bound::Unbounded));
        rest.flat_map(move |(set_on, quotas)| {
            let name = if set_on == from { name } else { "" };
            let below = quotas.each.into_iter().flat_map(move |quota| {
                let has_own =
                    |segment: &str| self.quotas.map().get(segment).is_some_and(|it| it.own.is_some());
                let segments = self.segments(set_on, name).filter(move |(segment, _)| !has_own(segment));
                segments.map(move |(prefix, first_name)| LimitedPrefix { prefix, quota, set_on, first_name })
            });
            let own = quotas.own.filter(|_| name.is_empty());
            own.map(|quota| LimitedPrefix { prefix: set_on, quota, set_on, first_name: "" })
                .into_iter()
                .chain(below)
        })
    }

    /// Like [`State::quota`], but only if [`State::limited_prefixes_from`] has the prefix.
    pub fn listed_quota(&self, prefix: &str) -> Option<Quota> {
        let has_own = self.quotas.map().get(prefix).is_some_and(|quotas| quotas.own.is_some());
        self.quota(prefix).filter(|_| has_own || self.usage(prefix) != Usage::default())
    }

    /// Fails if a quota leaves no room for a new stream with this name.
    pub fn admit_stream(&self, name: &str) -> Result<(), QuotaExceeded> {
        if self.quotas.map().is_empty() {
            return Ok(());
        }
        self.quotas_for(&self.name_key(name)).try_for_each(|(prefix, quota)| {
            let usage = self.usage(prefix);
            Resource::Streams.check(prefix, quota.streams, usage.streams)?;
            Resource::Bytes.check(prefix, quota.bytes, usage.bytes)
        })
    }
}
