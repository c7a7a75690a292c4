//! The traffic of prefixes that have a quota, as totals. See `docs/design/lifecycle.md`.

use crate::digest::{EntryHash, Sums, hash};
use crate::model::NodeId;
use crate::state::State;
use crate::version::V23;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How long the totals of a prefix that is no longer in use outlast their last count. Covers a monthly bill.
pub const KEEP_MS: u64 = 45 * 24 * 3_600_000;

/// An amount of traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Bytes that appends and creates have stored.
    pub appended_bytes: u64,
    /// Bytes sent to readers.
    pub read_bytes: u64,
    /// Admitted requests.
    pub requests: u64,
}

/// What one node has counted since its previous report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Rises with each report of a node, across its sessions, so that a repeat adds nothing.
    pub number: u64,
    /// The start of the period, in Unix milliseconds.
    pub from_ms: u64,
    /// Its end.
    pub to_ms: u64,
    /// By prefix, without a trailing slash.
    pub counts: Vec<(Arc<str>, Counts)>,
}

/// The totals of a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metered {
    /// The sum of all reports.
    pub counts: Counts,
    /// The start of the first report's period.
    pub since_ms: u64,
    /// The end of the latest one's.
    pub(crate) counted_ms: u64,
}

/// How far the reports of a node have come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reporter {
    pub(crate) number: u64,
    /// The key at which its next report goes on to look for outdated totals.
    pub(crate) sweep_from: Arc<str>,
}

impl Counts {
    /// What has been added since the counts were `earlier`.
    pub fn minus(self, earlier: Counts) -> Counts {
        Counts {
            appended_bytes: self.appended_bytes.wrapping_sub(earlier.appended_bytes),
            read_bytes: self.read_bytes.wrapping_sub(earlier.read_bytes),
            requests: self.requests.wrapping_sub(earlier.requests),
        }
    }

    pub(crate) fn plus(self, other: Counts) -> Counts {
        Counts {
            appended_bytes: self.appended_bytes.saturating_add(other.appended_bytes),
            read_bytes: self.read_bytes.saturating_add(other.read_bytes),
            requests: self.requests.saturating_add(other.requests),
        }
    }
}

impl EntryHash<Arc<str>> for Metered {
    fn hash_entry(&self, key: &Arc<str>) -> Sums {
        Sums::fencing(hash("metered", &(key, self)))
    }
}

impl EntryHash<NodeId> for Reporter {
    fn hash_entry(&self, node: &NodeId) -> Sums {
        Sums::fencing(hash("usage reporter", &(node, self)))
    }
}

/// With the slash, a prefix sorts where the names below it do.
pub(crate) fn key_of(prefix: &str) -> Arc<str> {
    format!("{prefix}/").into()
}

/// The segment directly below `parent` that `name` is in, if the name goes on after it.
fn enclosing_segment<'a>(parent: &str, name: &'a str) -> Option<&'a str> {
    let length = name.strip_prefix(parent)?.find('/')?;
    Some(&name[..parent.len() + length])
}

impl State {
    /// Whether the cluster version allows reports.
    pub fn has_metering(&self) -> bool {
        self.version >= V23
    }

    /// The totals of exactly this prefix, once it has any.
    pub fn metered(&self, prefix: &str) -> Option<Metered> {
        self.metered.get(&key_of(prefix))
    }

    /// The number of the last report of a node, or 0.
    pub fn last_usage_report(&self, node: NodeId) -> u64 {
        self.usage_reporters.get(&node).map_or(0, |reporter| reporter.number)
    }

    /// Like [`State::segments`], and also the segments that have totals but no streams. Their first name is the
    /// segment with a slash.
    pub fn billed_segments<'a>(
        &'a self,
        prefix: &str,
        from: &str,
    ) -> impl Iterator<Item = (Arc<str>, Arc<str>)> + use<'a> {
        let mut with_streams = self.segments(prefix, from).peekable();
        let mut with_totals = self.metered_segments(prefix, from).peekable();

        std::iter::from_fn(move || {
            loop {
                let next_name = with_streams.peek().map(|(_, first)| *first);
                let is_next = |key: &Arc<str>| next_name.is_none_or(|name| **key < *name);
                let Some(key) = with_totals.next_if(is_next) else {
                    return with_streams.next().map(|(segment, first)| (segment.into(), first.into()));
                };

                let segment = &key[..key.len() - 1];
                if !self.has_name_in(segment) {
                    return Some((segment.into(), key));
                }
            }
        })
    }

    /// The keys of the segments directly below a prefix that have totals in or below them.
    fn metered_segments<'a>(&'a self, prefix: &str, from: &str) -> impl Iterator<Item = Arc<str>> + use<'a> {
        let parent = key_of(prefix);
        // The streams of the segment that a page begins with may have been deleted since the previous page.
        let from = enclosing_segment(&parent, from).map_or_else(|| from.into(), key_of);
        let mut rest = self.metered.range(from.max(parent.clone())..);

        std::iter::from_fn(move || {
            let (key, _) = rest.find(|(key, _)| *key != parent)?;
            let segment = enclosing_segment(&parent, &key)?;
            // `0` follows `/`.
            rest = self.metered.range(Arc::<str>::from(format!("{segment}0"))..);
            Some(key_of(segment))
        })
    }

    /// Whether [`State::segments`] has the segment.
    fn has_name_in(&self, segment: &str) -> bool {
        let names = &self.derived.names;
        let below = key_of(segment);
        let first = names.stored.range(below.clone()..).next();
        first.is_some_and(|(name, _)| name.starts_with(&*below)) || names.get(segment).is_some()
    }
}
