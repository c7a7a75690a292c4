//! The labels of prefixes, which policies can see. See `docs/design/placement.md`.
//!
//! Prefixes are those of `tenant.rs`. A stream has the labels of each that covers it, and the longer one wins for a key.

mod change;
mod set;

pub use change::{
    LabelChange, MAX_LABEL_BYTES, MAX_LABEL_DEPTH, MAX_LABEL_KEY, MAX_LABEL_VALUE, MAX_LABELLED_PREFIXES,
    MAX_PREFIX_LABELS, check_label,
};
pub use set::StreamLabels;

use crate::canonical::canonical_name;
use crate::digest::{EntryHash, Sums, Table, hash};
use crate::model::{Digest, Stream};
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

/// What is set on one prefix.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Labelled {
    labels: StreamLabels,
    /// The log index of their last change.
    changed: u64,
}

impl EntryHash<Arc<str>> for Labelled {
    fn hash_entry(&self, prefix: &Arc<str>) -> Sums {
        Sums::fencing(hash("prefix labels", &(prefix, self)))
    }
}

/// The prefixes that have labels. They stay in memory, because routing looks them up.
#[derive(Clone, Debug)]
pub(crate) struct PrefixLabels {
    pub(crate) table: Table<Arc<str>, Labelled>,
    /// A bit for each number of segments that a prefix has had, so that a lookup skips the others.
    depths: u32,
    /// The sum of [`size`].
    bytes: usize,
}

impl PrefixLabels {
    pub(crate) fn new() -> PrefixLabels {
        PrefixLabels { table: Table::new(), depths: 0, bytes: 0 }
    }

    /// Replaces what is set on a prefix.
    pub(crate) fn put(&mut self, prefix: Arc<str>, new: Labelled) {
        if let Some(old) = self.table.get(&prefix) {
            self.bytes -= size(&prefix, &old.labels);
        }
        if new.labels.is_empty() {
            self.table.remove(&prefix);
            return;
        }

        self.bytes += size(&prefix, &new.labels);
        self.depths |= 1 << depth(&prefix).min(MAX_LABEL_DEPTH);
        self.table.insert(prefix, new);
    }

    /// What is set on the prefixes that cover a name, shortest first.
    fn covering<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Labelled> {
        let levels = u32::BITS - self.depths.leading_zeros();
        let prefixes = (0..levels).zip(prefixes_of(name));
        let possible = prefixes.filter(|(depth, _)| self.depths & (1 << *depth) != 0);
        possible.filter_map(|(_, prefix)| self.table.map().get(prefix))
    }
}

fn depth(prefix: &str) -> usize {
    prefix.matches('/').count()
}

/// What a prefix counts towards [`MAX_LABEL_BYTES`].
fn size(prefix: &str, labels: &StreamLabels) -> usize {
    if labels.is_empty() { 0 } else { prefix.len() + labels.as_str().len() }
}

/// The prefixes that cover a name, from the root to the name itself.
pub(crate) fn prefixes_of(name: &str) -> impl Iterator<Item = &str> {
    let slashes = name.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
    slashes.map(|(at, _)| &name[..at]).chain([name])
}

impl State {
    /// The labels of a canonical name or a prefix. Allocates only if several prefixes with labels cover it.
    pub fn stream_labels(&self, name: &str) -> StreamLabels {
        let mut covering = self.label_sets(name);
        let Some(first) = covering.next() else { return StreamLabels::default() };
        let Some(second) = covering.next() else { return first.clone() };
        [first, second].into_iter().chain(covering).flat_map(StreamLabels::iter).collect()
    }

    /// The sets that [`State::stream_labels`] merges, from the shortest prefix to the longest.
    pub fn label_sets(&self, name: &str) -> impl Iterator<Item = &StreamLabels> {
        self.labels.covering(name).map(|labelled| &labelled.labels)
    }

    /// The labels of a stored stream, whose name may predate the canonical form.
    pub fn labels_of(&self, stream: &Stream) -> StreamLabels {
        if self.labels.table.map().is_empty() {
            return StreamLabels::default();
        }
        self.stream_labels(&canonical_name(&stream.name))
    }

    /// The log index of the last change of a prefix that covers a canonical name and still has labels.
    pub fn labels_changed_at(&self, name: &str) -> Option<u64> {
        self.labels.covering(name).map(|labelled| labelled.changed).max()
    }

    /// The labels that are set on exactly this prefix.
    pub fn prefix_labels(&self, prefix: &str) -> StreamLabels {
        self.labels.table.map().get(prefix).map(|labelled| labelled.labels.clone()).unwrap_or_default()
    }

    /// The number of prefixes that have labels.
    pub fn labelled_prefix_count(&self) -> usize {
        self.labels.table.map().len()
    }

    /// The prefixes with labels that `below` covers and that follow `after`, in order.
    pub fn labelled_prefixes<'a>(
        &'a self,
        below: &'a str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a StreamLabels)> + use<'a> {
        let table = self.labels.table.map();
        let own = if after.is_none_or(|after| after < below) { table.get_key_value(below) } else { None };

        // Other prefixes, such as `/a-b`, lie between `/a` and `/a/`.
        let parent = format!("{below}/");
        let from: Arc<str> = after.unwrap_or_default().max(parent.as_str()).into();
        let rest = table.range::<_, Arc<str>>((Bound::Excluded(from), Bound::Unbounded));
        let rest = rest.take_while(move |(prefix, _)| prefix.starts_with(&parent));
        own.into_iter().chain(rest).map(|(prefix, labelled)| (&**prefix, &labelled.labels))
    }

    /// The distinct labels that streams can have, each with the first prefix that gives them. Visits every prefix.
    pub fn label_combinations(&self) -> impl Iterator<Item = (&str, StreamLabels)> {
        let mut seen = BTreeSet::new();
        let all = self.labels.table.map().keys().map(|prefix| (&**prefix, self.stream_labels(prefix)));
        all.filter(move |(_, labels)| seen.insert(labels.clone()))
    }

    /// A value that changes whenever a label of a prefix does.
    pub fn labels_version(&self) -> Digest {
        self.labels.table.sums().digests().fencing
    }

    /// Whether a prefix may cover a stream. Takes logarithmic time.
    pub fn has_streams_below(&self, prefix: &str) -> bool {
        // Usage is counted by stored names, so it misses other spellings.
        let has_other_spellings = self.derived.names.has_aliases();
        self.usage(prefix).streams > 0
            || (has_other_spellings && self.ids_at_or_below(prefix).next().is_some())
    }
}
