//! A stream's committed runs, in position order.
//!
//! Most streams have one or two runs and a few have thousands. Up to `FEW` runs use an exact-size slice, to
//! save memory; more use a persistent vector, to keep clones cheap. `apply/commit.rs` validates additions.

use crate::model::{Position, Run};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::Range;
use std::sync::Arc;

/// Runs in position order, contiguous.
#[derive(Clone, Debug, Default)]
pub struct Runs {
    list: List,
    /// The sum of their sizes. It wraps, because a corrupt snapshot may contain any values.
    bytes: u64,
}

#[derive(Clone, Debug)]
enum List {
    Few(Arc<[Run]>),
    Many(Box<imbl::Vector<Run>>),
}

/// Maximum runs stored in a slice. The persistent vector allocates and copies chunks of this size.
const FEW: usize = 64;

#[cfg(test)]
thread_local! {
    /// The runs that this thread has looked up.
    pub(crate) static LOOKUPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

impl Default for List {
    fn default() -> Self {
        List::Few(Arc::default())
    }
}

impl Runs {
    /// The number of runs.
    pub fn len(&self) -> usize {
        match &self.list {
            List::Few(runs) => runs.len(),
            List::Many(runs) => runs.len(),
        }
    }

    /// Whether there are no runs.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The run with this index.
    pub fn get(&self, index: usize) -> Option<&Run> {
        #[cfg(test)]
        LOOKUPS.set(LOOKUPS.get() + 1);
        match &self.list {
            List::Few(runs) => runs.get(index),
            List::Many(runs) => runs.get(index),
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
        let index = self.partition_point(|run| run.end <= position);
        if self.get(index).is_some_and(|run| run.start <= position) { index } else { self.len() }
    }

    /// The runs from the one that contains `position` to the last.
    pub fn from(&self, position: Position) -> impl Iterator<Item = &Run> + '_ {
        self.range(self.index_of(position)..self.len())
    }

    /// The runs that end after `position`. Unlike [`Runs::from`], it may be in a gap.
    #[doc(hidden)]
    pub fn after(&self, position: Position) -> impl Iterator<Item = Run> + '_ {
        self.range(self.partition_point(|run| run.end <= position)..self.len()).copied()
    }

    /// The runs that end at or before `position`, last first.
    #[doc(hidden)]
    pub fn before(&self, position: Position) -> impl Iterator<Item = Run> + '_ {
        self.range(0..self.partition_point(|run| run.end <= position)).rev().copied()
    }

    /// The total size.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Avoids `iter().skip(..)`, which would look up every skipped run.
    fn range(&self, indexes: Range<usize>) -> impl DoubleEndedIterator<Item = &Run> {
        indexes.filter_map(|index| self.get(index))
    }

    /// The number of leading runs that satisfy `is_before`.
    fn partition_point(&self, is_before: impl Fn(&Run) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.get(middle).is_some_and(&is_before) { low = middle + 1 } else { high = middle }
        }
        low
    }

    pub(crate) fn push(&mut self, run: Run) {
        self.bytes = self.bytes.wrapping_add(run.bytes());
        match &mut self.list {
            List::Few(runs) if runs.len() < FEW => {
                self.list = List::Few(runs.iter().copied().chain([run]).collect());
            }
            List::Few(runs) => {
                self.list = List::Many(Box::new(runs.iter().copied().chain([run]).collect()));
            }
            List::Many(runs) => runs.push_back(run),
        }
    }

    /// Replaces the runs that lie within `span` with `new`, and returns them. It removes at most `limit`.
    pub(crate) fn splice(&mut self, span: Range<Position>, limit: usize, new: &[Run]) -> Vec<Run> {
        let first = self.partition_point(|run| run.start < span.start);
        let within = self.range(first..self.len()).take_while(|run| run.end <= span.end);
        let old: Vec<Run> = within.take(limit).copied().collect();
        let (end, len) = (first + old.len(), self.len() - old.len() + new.len());
        if old.is_empty() && new.is_empty() {
            return old;
        }
        self.bytes = self.bytes.wrapping_sub(total_bytes(&old)).wrapping_add(total_bytes(new));
        match &mut self.list {
            List::Many(runs) if len > FEW => {
                let after = runs.split_off(end);
                runs.truncate(first);
                runs.extend(new.iter().copied());
                runs.append(after);
            }
            _ => {
                *self = self.range(0..first).chain(new).chain(self.range(end..self.len())).copied().collect()
            }
        }
        old
    }
}

fn total_bytes(runs: &[Run]) -> u64 {
    runs.iter().map(Run::bytes).fold(0, u64::wrapping_add)
}

impl PartialEq for Runs {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl Eq for Runs {}

impl FromIterator<Run> for Runs {
    fn from_iter<I: IntoIterator<Item = Run>>(runs: I) -> Self {
        let all: Vec<Run> = runs.into_iter().collect();
        let bytes = total_bytes(&all);
        let list = match all.len() {
            0 => List::default(),
            1..=FEW => List::Few(all.into()),
            _ => List::Many(Box::new(all.into_iter().collect())),
        };
        Runs { list, bytes }
    }
}

impl Serialize for Runs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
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
