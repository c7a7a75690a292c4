//! A stream's committed runs, in position order.
//!
//! The most recent ones are a slice, which is stored in the stream's row. Older ones are rows of their own, so that
//! neither memory nor a commit grows with the stream. `apply/commit.rs` validates additions.

use crate::model::{Position, Run, StreamId};
use crate::storage::key::Tag;
use crate::storage::layer::{Layer, Tally, Unhashed};
use crate::storage::{Base, Changes};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::ops::{Bound, Range};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, OnceLock};

/// When there are more recent runs, all but half as many become old.
const MAX_RECENT: usize = if cfg!(test) { 2 } else { 32 };

/// Runs in position order, contiguous.
#[derive(Clone, Default)]
pub struct Runs {
    /// They precede the recent ones.
    old: Option<Arc<Old>>,
    recent: Arc<[Run]>,
}

// `dyn Base` hides these traits. A base is immutable, so a panic cannot leave it half changed.
impl UnwindSafe for Runs {}
impl RefUnwindSafe for Runs {}

#[derive(Clone, Default)]
struct Old {
    by_end: Layer<Position, Unhashed<Run>>,
    /// Retention looks at it after each commit.
    first: Option<Run>,
    /// No old run ends after this position, and no recent one starts before it.
    end: Position,
    /// The sum of their sizes. It wraps, because a corrupt snapshot may contain any values.
    bytes: u64,
    /// All of them, once a released method has needed a reference to one.
    loaded: OnceLock<Arc<[Run]>>,
}

/// What a stream's row says about its old runs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct OldRuns {
    len: u64,
    first: Run,
    end: Position,
    bytes: u64,
}

#[cfg(test)]
thread_local! {
    /// The old runs that this thread has looked up.
    pub(crate) static LOOKUPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

fn found((_, run): (Position, Unhashed<Run>)) -> Run {
    #[cfg(test)]
    LOOKUPS.set(LOOKUPS.get() + 1);
    run.0
}

impl Old {
    fn after(&self, position: Position) -> impl Iterator<Item = Run> + '_ {
        let first = self.first.filter(|first| position < first.end);
        let from = Bound::Excluded(first.map_or(position, |first| first.end));
        // Lazy, because many callers need only the first.
        let others = std::iter::once_with(move || self.by_end.range((from, Bound::Unbounded)).map(found));
        first.into_iter().chain(others.flatten())
    }

    fn insert(&mut self, run: Run) {
        self.by_end.replace(run.end, None, Some(Unhashed(run)));
        self.first = self.first.filter(|first| first.start < run.start).or(Some(run));
        self.end = self.end.max(run.end);
        self.bytes = self.bytes.wrapping_add(run.bytes());
    }

    fn remove(&mut self, runs: &[Run]) {
        runs.iter().for_each(|run| self.by_end.replace(run.end, Some(&Unhashed(*run)), None));
        self.bytes = self.bytes.wrapping_sub(total_bytes(runs));
        if let Some(last) = runs.last().filter(|_| self.first == runs.first().copied()) {
            self.first = self.by_end.range(last.end..).next().map(found);
        }
    }
}

impl Runs {
    /// The number of runs.
    pub fn len(&self) -> usize {
        self.old.as_ref().map_or(0, |old| old.by_end.len() as usize) + self.recent.len()
    }

    /// Whether there are no runs.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All runs in order.
    pub fn scan(&self) -> impl Iterator<Item = Run> + '_ {
        self.after(Position(0))
    }

    /// The runs that end after `position`, in order. There are gaps where a trim has kept runs for a fork.
    pub fn after(&self, position: Position) -> impl Iterator<Item = Run> + '_ {
        let old =
            self.old.iter().filter(move |old| position < old.end).flat_map(move |old| old.after(position));
        old.chain(self.recent[self.recent.partition_point(|run| run.end <= position)..].iter().copied())
    }

    /// The runs that end at or before `position`, last first.
    pub fn before(&self, position: Position) -> impl Iterator<Item = Run> + '_ {
        let old = self.old.iter().filter(move |old| old.first.is_some_and(|first| first.end <= position));
        let old = old.flat_map(move |old| old.by_end.range_back(..=position).map(found));
        self.recent[..self.recent.partition_point(|run| run.end <= position)].iter().rev().copied().chain(old)
    }

    /// The total size.
    pub(crate) fn bytes(&self) -> u64 {
        total_bytes(&self.recent).wrapping_add(self.old.as_ref().map_or(0, |old| old.bytes))
    }

    pub(crate) fn push(&mut self, run: Run) {
        self.set_recent(self.recent.iter().copied().chain([run]).collect());
    }

    /// Replaces the runs that lie within `span` with `new`, and returns them. It removes at most `limit`.
    pub(crate) fn splice(&mut self, span: Range<Position>, limit: usize, new: &[Run]) -> Vec<Run> {
        let within = self.after(span.start).skip_while(|run| run.start < span.start);
        let removed: Vec<Run> = within.take_while(|run| run.end <= span.end).take(limit).collect();
        if removed.is_empty() && new.is_empty() {
            return removed;
        }
        let boundary = self.old.as_ref().map_or(Position(0), |old| old.end);
        let (removed_old, removed_recent) =
            removed.split_at(removed.partition_point(|run| run.start < boundary));
        let (new_old, new_recent) = new.split_at(new.partition_point(|run| run.start < boundary));
        if !removed_old.is_empty() || !new_old.is_empty() {
            let old = self.old_mut();
            old.remove(removed_old);
            new_old.iter().for_each(|run| old.insert(*run));
        }
        let at = self.recent.partition_point(|run| run.start < span.start);
        self.set_recent(
            [&self.recent[..at], new_recent, &self.recent[at + removed_recent.len()..]].concat().into(),
        );
        removed
    }

    fn set_recent(&mut self, runs: Arc<[Run]>) {
        if runs.len() <= MAX_RECENT {
            self.recent = runs;
            return;
        }
        let (older, recent) = runs.split_at(runs.len() - MAX_RECENT / 2);
        let old = self.old_mut();
        older.iter().for_each(|run| old.insert(*run));
        self.recent = recent.into();
    }

    fn old_mut(&mut self) -> &mut Old {
        let old = Arc::make_mut(self.old.get_or_insert_default());
        old.loaded.take();
        old
    }
}

/// Storage.
impl Runs {
    pub(crate) fn open(base: &Arc<dyn Base>, id: StreamId, old: Option<OldRuns>, recent: Vec<Run>) -> Runs {
        let old = old.map(|OldRuns { len, first, end, bytes }| {
            let by_end = Layer::open(base, Tag::Runs.of(id.0), Tally { len, ..Tally::default() });
            Arc::new(Old { by_end, first: Some(first), end, bytes, loaded: OnceLock::new() })
        });
        Runs { old, recent: recent.into() }
    }

    pub(crate) fn recent(&self) -> &[Run] {
        &self.recent
    }

    pub(crate) fn old(&self) -> Option<OldRuns> {
        let old = self.old.as_ref()?;
        Some(OldRuns { len: old.by_end.len(), first: old.first?, end: old.end, bytes: old.bytes })
    }

    /// Whether a base may have rows for these runs.
    pub(crate) fn has_old(&self) -> bool {
        self.old.is_some()
    }

    pub(crate) fn pending(&self) -> usize {
        self.old.as_ref().map_or(0, |old| old.by_end.pending())
    }

    pub(crate) fn write(&self, id: StreamId, out: &mut Changes) {
        self.old.iter().for_each(|old| old.by_end.write(Tag::Runs.of(id.0), out));
    }

    /// See [`Layer::rebase`].
    pub(crate) fn rebase(&mut self, flushed: Option<&Runs>, base: &Arc<dyn Base>, id: StreamId) {
        if self.has_old() {
            let flushed = flushed.and_then(|runs| runs.old.as_ref()).map(|old| &old.by_end);
            self.old_mut().by_end.rebase(flushed, base, Tag::Runs.of(id.0));
            self.old.take_if(|old| old.by_end.is_unused());
        }
    }
}

/// Access by index or by reference. On a long stream, it loads all runs into memory; [`Runs::scan`],
/// [`Runs::after`] and [`Runs::before`] do not.
impl Runs {
    /// The run with this index.
    pub fn get(&self, index: usize) -> Option<&Run> {
        match index.checked_sub(self.len() - self.recent.len()) {
            Some(index) => self.recent.get(index),
            None => {
                let old = self.old.as_ref()?;
                old.loaded.get_or_init(|| old.after(Position(0)).collect()).get(index)
            }
        }
    }

    /// The last run.
    pub fn last(&self) -> Option<&Run> {
        self.len().checked_sub(1).and_then(|last| self.get(last))
    }

    /// Iterates over the runs in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Run> + ExactSizeIterator + '_ {
        (0..self.len()).map(|index| self.get(index).expect("the index is below the length"))
    }

    /// The index of the run that contains `position`, or the number of runs if none does.
    pub fn index_of(&self, position: Position) -> usize {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            if self.get(middle).is_some_and(|run| run.end <= position) {
                low = middle + 1
            } else {
                high = middle
            }
        }
        if self.get(low).is_some_and(|run| run.start <= position) { low } else { self.len() }
    }

    /// The runs from the one that contains `position` to the last.
    pub fn from(&self, position: Position) -> impl Iterator<Item = &Run> + '_ {
        (self.index_of(position)..self.len()).filter_map(|index| self.get(index))
    }
}

fn total_bytes(runs: &[Run]) -> u64 {
    runs.iter().map(Run::bytes).fold(0, u64::wrapping_add)
}

impl fmt::Debug for Runs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.scan()).finish()
    }
}

impl PartialEq for Runs {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.scan().eq(other.scan())
    }
}

impl Eq for Runs {}

impl FromIterator<Run> for Runs {
    fn from_iter<I: IntoIterator<Item = Run>>(runs: I) -> Self {
        let mut all = Runs::default();
        all.set_recent(runs.into_iter().collect());
        all
    }
}

impl Serialize for Runs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut seq = serializer.serialize_seq(Some(self.len()))?;
        self.scan().try_for_each(|run| seq.serialize_element(&run))?;
        seq.end()
    }
}

impl<'de> Deserialize<'de> for Runs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<Run>::deserialize(deserializer).map(|runs| runs.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Epoch, NodeId, ObjectKey, Session};

    fn run(start: u64, end: u64) -> Run {
        let session = Session { node: NodeId(1), epoch: Epoch(1) };
        let object = ObjectKey { session, number: start };
        Run { start: Position(start), end: Position(end), object, offset: 0, crc: 0, written: 0 }
    }

    #[test]
    fn grows_and_finds_by_position() {
        let mut runs = Runs::default();
        assert_eq!(runs.index_of(Position(0)), 0);
        for n in 0..80 {
            runs.push(run(n * 10, n * 10 + 10));
            assert_eq!(runs.len() as u64, n + 1);
            assert_eq!(runs.last(), Some(&run(n * 10, n * 10 + 10)));
            for m in 0..=n {
                assert_eq!(runs.index_of(Position(m * 10)) as u64, m);
                assert_eq!(runs.index_of(Position(m * 10 + 9)) as u64, m);
            }
            assert_eq!(runs.index_of(Position(n * 10 + 10)), runs.len());
        }
        assert_eq!(runs.from(Position(785)).count(), 2);
    }

    #[test]
    fn dropping_matches_a_plain_vector() {
        for len in [0u64, 1, 64, 65, 140] {
            for (from, to) in (0..=len).flat_map(|to| [(0, to), (to / 2, to)]) {
                for limit in [1, 70, usize::MAX] {
                    let mut runs: Runs = (0..len).map(|n| run(2 * n, 2 * n + 2)).collect();
                    let mut plain = runs.iter().copied().collect::<Vec<Run>>();
                    let count = ((to - from) as usize).min(limit);
                    let dropped: Vec<Run> = plain.drain(from as usize..from as usize + count).collect();
                    // The span reaches into the neighbours, which must stay.
                    let span = Position((2 * from).saturating_sub(1))..Position(2 * to + 1);
                    assert_eq!(runs.splice(span, limit, &[]), dropped);
                    assert_eq!(runs.bytes(), 2 * plain.len() as u64);
                    assert_eq!(runs, plain.into_iter().collect());
                }
            }
        }
    }

    #[test]
    fn replacing_matches_a_plain_vector() {
        for len in [1u64, 2, 63, 64, 65, 66, 90] {
            for from in 0..len {
                for to in from + 1..=len {
                    let mut runs: Runs = (0..len).map(|n| run(n, n + 1)).collect();
                    let mut plain: Vec<Run> = runs.iter().copied().collect();
                    runs.splice(Position(from)..Position(to), usize::MAX, &[run(from, to)]);
                    plain.splice(from as usize..to as usize, [run(from, to)]);
                    assert_eq!(runs, plain.into_iter().collect());
                }
            }
        }
    }
}
