//! The seconds in which the records of a run were accepted. See `docs/design/storage.md`.
//!
//! Times stay encoded in memory, where a slow stream of tiny records would otherwise take many times its size.

use super::AT_ONCE;
use super::ReadError;
use super::format::Index;
use super::reader::read_index_from;
use crate::Store;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use headwater_node_metadata::{ObjectKey, Position, Run};
use serde::de::Deserialize;
use std::collections::BTreeMap;
use std::ops::Range;

/// Enough for the index of an object with the maximum number of runs.
const FULL_INDEX_BYTES: u64 = 256 << 10;

/// Bounds of the distance after which a record gets a mark within the same second. Between them, it is a quarter of
/// the run so far, so that small runs can be trimmed closely and large ones have few marks.
const MIN_SPACING: u64 = 256;
const MAX_SPACING: u64 = 32 << 10;

/// The first record of a run, each record that was accepted in a later second than all before it, and enough
/// others to trim the run between two records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Times {
    start: Position,
    /// Each mark's distance in bytes and seconds from the previous one.
    deltas: Vec<u8>,
    last: (Position, u32),
}

impl Times {
    /// Creates the times of a run that begins at `start`.
    pub fn new(start: Position) -> Times {
        Times { start, deltas: Vec::new(), last: (start, 0) }
    }

    /// Adds the next non-empty record. `second` is in Unix time.
    pub fn push(&mut self, position: Position, second: u32) {
        let (marked, latest) = self.last;
        let distance = position.0 - marked.0;
        let spacing = ((marked.0 - self.start.0) / 4).clamp(MIN_SPACING, MAX_SPACING);
        if self.deltas.is_empty() || second > latest || distance >= spacing {
            append(&mut self.deltas, &(distance, second.saturating_sub(latest)));
            self.last = (position, second.max(latest));
        }
    }

    /// Adds the times of the next run.
    pub fn extend(&mut self, next: &Times) {
        next.marks().for_each(|(position, second)| self.push(position, second));
    }

    /// The times of a part of the run.
    pub fn slice(&self, part: Range<Position>) -> Times {
        let mut times = Times::new(part.start);
        let first = self.marks().take_while(|mark| mark.0 <= part.start).last();
        let later = self.marks().filter(|mark| part.start < mark.0 && mark.0 < part.end);
        first.into_iter().chain(later).for_each(|(at, second)| times.push(at.max(part.start), second));
        times
    }

    /// The position before which every record is older than `second`, or `None` if all are.
    pub fn first_from(&self, second: u32) -> Option<Position> {
        self.marks().find(|mark| mark.1 >= second).map(|mark| mark.0)
    }

    /// The last known start of a record that is not after `position`.
    pub fn boundary(&self, position: Position) -> Position {
        self.marks().map(|mark| mark.0).take_while(|at| *at <= position).last().unwrap_or(self.start)
    }

    /// What the metadata alone says about a run.
    pub fn coarse(run: &Run) -> Times {
        let mut times = Times::new(run.start);
        times.push(run.start, run.written);
        times
    }

    fn decode(run: &Run, deltas: &[u8]) -> Times {
        let mut times = Times::new(run.start);
        // A record can have the time of a clock that was not compared yet.
        marks(run.start, deltas).for_each(|(position, second)| times.push(position, second.min(run.written)));
        times
    }

    fn marks(&self) -> impl Iterator<Item = (Position, u32)> {
        marks(self.start, &self.deltas)
    }
}

fn marks(start: Position, deltas: &[u8]) -> impl Iterator<Item = (Position, u32)> {
    values::<(u64, u32)>(deltas).scan((start, 0u32), |mark, (bytes, seconds)| {
        *mark = (Position(mark.0.0.checked_add(bytes)?), mark.1.checked_add(seconds)?);
        Some(*mark)
    })
}

fn append(out: &mut Vec<u8>, value: &impl serde::Serialize) {
    postcard::to_extend(value, out).expect("serializing to memory cannot fail");
}

fn values<'a, T: Deserialize<'a>>(mut bytes: &'a [u8]) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || {
        let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
        bytes = rest;
        Some(value)
    })
}

/// Encodes the section of an index that has the times of the runs at these offsets.
pub(super) fn encode<'a>(runs: impl Iterator<Item = (u64, &'a Times)>) -> Bytes {
    let mut section = Vec::new();
    for (offset, times) in runs.filter(|(_, times)| !times.deltas.is_empty()) {
        append(&mut section, &(offset, &times.deltas[..]));
    }
    section.into()
}

impl Index {
    /// The times of runs in this object. A run that was stored without them gets [`Times::coarse`].
    pub fn times_of(&self, runs: &[Run]) -> Vec<Times> {
        let stored: BTreeMap<u64, &[u8]> = values::<(u64, &[u8])>(&self.times).collect();
        let times = |run: &Run| match stored.get(&run.offset) {
            Some(deltas) => Times::decode(run, deltas),
            None => Times::coarse(run),
        };
        runs.iter().map(times).collect()
    }
}

/// Reads an index in one request, even if the object has the maximum number of runs.
pub async fn read_full_index(store: &Store, key: ObjectKey) -> Result<Index, ReadError> {
    read_index_from(store, key, FULL_INDEX_BYTES).await
}

/// Reads the times of `runs` with one request per object, and returns them in the same order. Runs of an
/// object whose index is lost get [`Times::coarse`].
pub async fn read_times(store: &Store, runs: &[Run]) -> Vec<Result<Times, ReadError>> {
    let mut objects: BTreeMap<ObjectKey, (Vec<usize>, Vec<Run>)> = BTreeMap::new();
    for (at, run) in runs.iter().enumerate() {
        let (places, runs) = objects.entry(run.object).or_default();
        places.push(at);
        runs.push(*run);
    }
    let reads = stream::iter(objects).map(|(key, (places, runs))| async move {
        let index = read_full_index(store, key).await;
        (places, index.map(|index| index.times_of(&runs)))
    });
    let mut reads = reads.buffer_unordered(AT_ONCE);
    let mut results: Vec<_> = runs.iter().map(|run| Ok(Times::coarse(run))).collect();
    while let Some((places, read)) = reads.next().await {
        match read {
            Ok(times) => places.into_iter().zip(times).for_each(|(at, times)| results[at] = Ok(times)),
            Err(error) if error.is_loss() => {}
            Err(error) => places.into_iter().for_each(|at| results[at] = Err(error.clone())),
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::{Keys, Writer, put};
    use headwater_node_env::Env;
    use headwater_node_metadata::{Epoch, NodeId, Session, StreamEpoch, StreamId};
    use proptest::prelude::*;

    fn times(start: u64, seconds: &[u32]) -> Times {
        let mut times = Times::new(Position(start));
        (start..).zip(seconds).for_each(|(position, second)| times.push(Position(position), *second));
        times
    }

    proptest! {
        #[test]
        fn merged_times_find_the_first_record_even_if_the_clock_goes_back(
            seconds in proptest::collection::vec(1_000..1_020u32, 1..40),
            split: proptest::sample::Index,
            wanted in 999..1_021u32,
        ) {
            let split = split.index(seconds.len());
            let mut merged = times(7, &seconds[..split]);
            merged.extend(&times(7 + split as u64, &seconds[split..]));
            let expected = seconds.iter().position(|second| *second >= wanted);
            prop_assert_eq!(merged.first_from(wanted), expected.map(|at| Position(7 + at as u64)));
        }
    }

    proptest! {
        #[test]
        fn a_boundary_is_the_start_of_a_nearby_record(
            lengths in proptest::collection::vec(1..3_000u64, 2..200),
            split: proptest::sample::Index,
            wanted: proptest::sample::Index,
        ) {
            let starts = lengths.iter().scan(0, |end, length| Some(std::mem::replace(end, *end + length)));
            let starts: Vec<Position> = starts.map(Position).collect();
            let of = |starts: &[Position]| {
                let mut times = Times::new(starts[0]);
                starts.iter().for_each(|start| times.push(*start, 1_000));
                times
            };
            let (first, second) = starts.split_at(1 + split.index(starts.len() - 1));
            let mut merged = of(first);
            merged.extend(&of(second));
            let wanted = *wanted.get(&starts);
            let found = merged.boundary(wanted);
            prop_assert!(starts.contains(&found) && found <= wanted);
            let slack = (wanted.0 / 4).clamp(MIN_SPACING, MAX_SPACING) + 3_000;
            prop_assert!(wanted.0 - found.0 <= 2 * slack, "{found:?} for {wanted:?}");
        }
    }

    #[test]
    fn a_slice_keeps_the_seconds_of_its_records() {
        let seconds = [10, 10, 20, 20, 30];
        for (from, to) in [(0, 5), (1, 3), (2, 4), (3, 5)] {
            let slice = times(0, &seconds).slice(Position(from as u64)..Position(to as u64));
            assert_eq!(slice, times(from as u64, &seconds[from..to]));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stored_times_are_read_back_and_missing_ones_are_coarse() {
        let store = Store::open("memory://", Env::real()).unwrap();
        let keys = Keys::new(Session { node: NodeId(1), epoch: Epoch(1) }, 1);
        let mut writer = Writer::new(50);
        for (stream, seconds) in [(1, &[10, 10, 20][..]), (2, &[]), (3, &[30, 40, 99])] {
            writer.add(StreamId(stream), StreamEpoch(1), Position(5), ["abc".into()], None, false);
            writer.set_times(times(5, seconds));
        }
        let object = writer.finish(&keys);
        put(&store, &object).await.unwrap();
        let runs: Vec<Run> = object.runs.iter().filter_map(|it| it.run).collect();
        let expected = [times(5, &[10, 10, 20]), times(5, &[50]), times(5, &[30, 40, 50])];
        assert_eq!(read_times(&store, &runs).await, expected.map(Ok));
        assert_eq!(store.counters().snapshot().gets, 1);

        crate::collect::delete(&store.on_any_server(), &[object.key]).await;
        assert_eq!(read_times(&store, &runs[..1]).await, [Ok(times(5, &[50]))]);
    }
}
