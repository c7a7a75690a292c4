//! The settings that new streams get by prefix.

use crate::closing::{CloseAfter, CloseOptions};
use crate::digest::{EntryHash, Sums, hash};
use crate::extension::{extension, is_default};
use crate::model::{Expiry, Retention, Stream, StreamId};
use crate::state::State;
use crate::version::V22;
use serde::{Deserialize, Serialize};

/// Maximum number of prefixes with defaults.
pub const MAX_DEFAULTS: usize = 10_000;

/// The settings of a new stream whose request has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Defaults {
    /// The TTL in seconds.
    pub ttl: Option<u64>,
    /// The retention limits.
    pub retention: Retention,
    /// Later fields.
    #[serde(default, skip_serializing_if = "is_default")]
    pub added: DefaultsExtension,
}

extension! {
    /// Fields added after version 18.
    #[derive(Copy, Eq)]
    pub struct DefaultsExtension {
        /// Whether a stream gets its owner when it is created, instead of at its first use.
        1 => pub open_on_create: bool,
        /// The seconds without an append after which a stream is closed. Needs version 20.
        2 => pub close_after: Option<u64>,
    }
}

impl Defaults {
    /// Fills in what a request omits. Its retention limits replace both default limits.
    pub fn complete(self, expiry: Expiry, retention: Retention) -> (Expiry, Retention) {
        (
            self.ttl.filter(|_| expiry == Expiry::Never).map_or(expiry, Expiry::Ttl),
            if retention == Retention::default() { self.retention } else { retention },
        )
    }
}

impl EntryHash<String> for Defaults {
    fn hash_entry(&self, prefix: &String) -> Sums {
        Sums::fencing(hash("defaults", &(prefix, self)))
    }
}

/// Marks a stream whose expiry its creator did not choose: it came from a default, or from `SetTtl`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct DefaultTtl;

impl EntryHash<StreamId> for DefaultTtl {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums::fencing(hash("default ttl", stream))
    }
}

impl State {
    /// All defaults, by canonical prefix.
    pub fn defaults(&self) -> impl Iterator<Item = (&str, Defaults)> {
        self.defaults.map().iter().map(|(prefix, defaults)| (prefix.as_str(), *defaults))
    }

    /// The defaults of the longest prefix that covers a name. `/a` covers `/a` and `/a/b`, but not `/ab`.
    pub(crate) fn defaults_for(&self, name: &str) -> Defaults {
        let name = self.name_key(name);
        let parents = name.rmatch_indices('/').flat_map(|(at, _)| [&name[..=at], &name[..at]]);
        let mut prefixes = std::iter::once(&*name).chain(parents);
        prefixes.find_map(|prefix| self.defaults.map().get(prefix).copied()).unwrap_or_default()
    }

    /// The defaults of a new stream. From cluster version 22, a copy gets none, so that it keeps what its source keeps.
    pub fn defaults_for_create(&self, name: &str, closing: CloseOptions) -> Defaults {
        let is_copy = closing.after == CloseAfter::Never;
        if is_copy && self.version >= V22 { Defaults::default() } else { self.defaults_for(name) }
    }

    /// Whether a repeated create with this expiry matches the stream, however the defaults have changed since.
    pub fn matches_expiry(&self, stream: &Stream, requested: Expiry) -> bool {
        stream.expiry == requested || (requested == Expiry::Never && self.has_assigned_ttl(stream.id))
    }

    /// Whether a stream's expiry came from a default, or has been changed.
    pub fn has_assigned_ttl(&self, stream: StreamId) -> bool {
        self.default_ttls.contains(&stream)
    }
}
