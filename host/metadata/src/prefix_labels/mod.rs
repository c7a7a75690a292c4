//! The labels of prefixes, which policies can see. See `docs/design/placement.md`.
//!
//! Prefixes are those of `tenant.rs`. A stream has the labels of each that covers it, and the longer one wins for a key.

mod change;
mod set;
mod stored;
#[cfg(test)]
mod tests;
mod tree;

pub use change::{
    LabelChange, MAX_LABEL_BYTES, MAX_LABEL_DEPTH, MAX_LABEL_KEY, MAX_LABEL_VALUE, MAX_LABELLED_PREFIXES,
    MAX_PREFIX_LABELS, check_label,
};
pub use set::StreamLabels;

use crate::canonical::canonical_name;
use crate::digest::{Sums, hash};
use crate::model::{Digest, Stream};
use crate::state::State;
use set::keys_and_values;
use tree::{Entry, Labelled, Tree};

/// The prefixes that have labels. They stay in memory, because routing looks them up.
#[derive(Clone, Debug)]
pub(crate) struct PrefixLabels {
    tree: Tree,
    len: usize,
    sums: Sums,
    /// A bit for each number of segments that a prefix has had, so that a lookup skips the others.
    depths: u32,
    /// The sum of [`size`].
    bytes: usize,
}

impl PrefixLabels {
    pub(crate) fn new() -> PrefixLabels {
        PrefixLabels { tree: Tree::new(), len: 0, sums: Sums::default(), depths: 0, bytes: 0 }
    }

    pub(crate) fn sums(&self) -> Sums {
        self.sums
    }

    /// The sums, computed from scratch.
    #[cfg(test)]
    pub(crate) fn recomputed(&self) -> Sums {
        let mut sums = Sums::default();
        for labelled in self.tree.starting_at("") {
            sums.add(hash_entry(labelled.entry()));
        }
        sums
    }

    /// Replaces what is set on a prefix.
    fn put(&mut self, new: Entry<'_>) {
        if let Some(old) = self.tree.get(new.prefix).map(Labelled::entry) {
            self.len -= 1;
            self.sums.sub(hash_entry(old));
            self.bytes -= size(old.prefix, old.labels);
        }
        if !new.labels.is_empty() {
            self.len += 1;
            self.sums.add(hash_entry(new));
            self.bytes += size(new.prefix, new.labels);
            self.depths |= 1 << depth(new.prefix).min(MAX_LABEL_DEPTH);
        }

        self.tree.put(new);
    }

    /// What is set on the prefixes that cover a name, shortest first.
    fn covering<'a>(&'a self, name: &str) -> impl Iterator<Item = Labelled<'a>> {
        let levels = u32::BITS - self.depths.leading_zeros();
        let prefixes = (0..levels).zip(prefixes_of(name));
        let possible = prefixes.filter(|(depth, _)| self.depths & (1 << *depth) != 0);
        possible.filter_map(|(_, prefix)| self.tree.get(prefix))
    }
}

fn hash_entry(entry: Entry<'_>) -> Sums {
    Sums::fencing(hash("prefix labels", &(entry.prefix, entry.labels, entry.changed)))
}

fn depth(prefix: &str) -> usize {
    prefix.matches('/').count()
}

/// What a prefix counts towards [`MAX_LABEL_BYTES`].
fn size(prefix: &str, labels: &str) -> usize {
    if labels.is_empty() { 0 } else { prefix.len() + labels.len() }
}

/// The prefixes that cover a name, from the root to the name itself.
pub(crate) fn prefixes_of(name: &str) -> impl DoubleEndedIterator<Item = &str> {
    let slashes = name.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
    slashes.map(|(at, _)| &name[..at]).chain([name])
}

impl State {
    /// The labels of a canonical name or a prefix. Allocates only if several prefixes with labels cover it.
    pub fn stream_labels(&self, name: &str) -> StreamLabels {
        let mut covering = self.labels.covering(name);
        let Some(first) = covering.next() else { return StreamLabels::default() };
        let Some(second) = covering.next() else { return first.labels() };

        let all = [first, second].into_iter().chain(covering);
        all.flat_map(|labelled| keys_and_values(labelled.entry().labels)).collect()
    }

    /// The sets that [`State::stream_labels`] merges, from the shortest prefix to the longest.
    pub fn label_sets(&self, name: &str) -> impl Iterator<Item = StreamLabels> {
        self.labels.covering(name).map(Labelled::labels)
    }

    /// The labels of a stored stream, whose name may predate the canonical form.
    pub fn labels_of(&self, stream: &Stream) -> StreamLabels {
        if self.labels.len == 0 {
            return StreamLabels::default();
        }
        self.stream_labels(&canonical_name(&stream.name))
    }

    /// The log index of the last change of a prefix that covers a canonical name and still has labels.
    pub fn labels_changed_at(&self, name: &str) -> Option<u64> {
        self.labels.covering(name).map(|labelled| labelled.entry().changed).max()
    }

    /// The labels that are set on exactly this prefix.
    pub fn prefix_labels(&self, prefix: &str) -> StreamLabels {
        self.labels.tree.get(prefix).map(Labelled::labels).unwrap_or_default()
    }

    /// The number of prefixes that have labels.
    pub fn labelled_prefix_count(&self) -> usize {
        self.labels.len
    }

    /// The prefixes with labels that `below` covers and that follow `after`, in order.
    pub fn labelled_prefixes<'a>(
        &'a self,
        below: &'a str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a str, StreamLabels)> + use<'a> {
        let tree = &self.labels.tree;
        let own = if after.is_none_or(|after| after < below) { tree.get(below) } else { None };

        // Other prefixes, such as `/a-b`, lie between `/a` and `/a/`.
        let parent = format!("{below}/");
        let from = after.unwrap_or_default().max(parent.as_str()).to_owned();
        let rest = tree.starting_at(&from);
        let rest = rest.skip_while(move |labelled| labelled.entry().prefix == from);
        let rest = rest.take_while(move |labelled| labelled.entry().prefix.starts_with(&parent));
        own.into_iter().chain(rest).map(|labelled| (labelled.entry().prefix, labelled.labels()))
    }

    /// A value that changes whenever a label of a prefix does.
    pub fn labels_version(&self) -> Digest {
        self.labels.sums().digests().fencing
    }

    /// Whether a prefix may cover a stream. Takes logarithmic time.
    pub fn has_streams_below(&self, prefix: &str) -> bool {
        // Usage is counted by stored names, so it misses other spellings.
        let has_other_spellings = self.derived.names.has_aliases();
        self.usage(prefix).streams > 0
            || (has_other_spellings && self.ids_at_or_below(prefix).next().is_some())
    }
}
