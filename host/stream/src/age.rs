//! Keeps the timestamp of a run close to the time of its appends. Pure.
//!
//! Retention drops a run as a whole, by one timestamp. That must not precede the newest record, and may
//! follow the oldest only by the tolerance: 10 % of the age limit or 15 s, whichever is more.

use crate::write::checkpoint::RecordMeta;
use headwater_node_metadata::{Run, State, StreamId};
use std::time::Duration;

/// How far a new run's timestamp may follow its first record. A timely commit stays within this.
pub(crate) const COMMIT_SPAN: Duration = Duration::from_secs(11);
/// The part of the tolerance that commits and the trim interval use up.
const RESERVED_SECONDS: u64 = 15;
/// Compaction allows for an age limit of this or more being set later.
const ASSUMED_LIMIT_SECONDS: u64 = 86_400;

/// The timestamp of recovered records, in Unix milliseconds.
pub(crate) fn recovered_at(records: &[RecordMeta], now_ms: u64) -> u64 {
    let due =
        records.first().map_or(now_ms, |first| first.time_ms.saturating_add(COMMIT_SPAN.as_secs() * 1000));
    records.iter().map(|record| record.time_ms).fold(due, u64::max).min(now_ms)
}

/// The periods within which compaction may merge the runs of a stream.
///
/// A run does not record when it began, so windows are aligned powers of two. They nest, and repeated merges
/// never move a timestamp out of its window.
#[derive(Clone, Copy)]
pub(crate) struct MergeWindows {
    limit: u64,
    now: u64,
}

impl MergeWindows {
    /// Uses the shortest age limit of the stream and of the forks that still inherit data.
    pub(crate) fn of(state: &State, stream: StreamId, now_ms: u64) -> MergeWindows {
        let limit_of = |id| state.retention(id).age.unwrap_or(u64::MAX);
        let mut limit = limit_of(stream).min(ASSUMED_LIMIT_SECONDS);
        let mut sources = vec![stream];
        while let Some(source) = sources.pop() {
            for fork in state.forks_of(source) {
                if fork.fork.is_some_and(|origin| fork.start < origin.at) {
                    limit = limit.min(limit_of(fork.id));
                }
                sources.push(fork.id);
            }
        }
        MergeWindows { limit, now: now_ms / 1000 }
    }

    /// Identifies the current window. When it changes, a window has ended and older ones may have grown.
    pub(crate) fn current(self) -> u64 {
        self.end(u32::try_from(self.now).unwrap_or(u32::MAX))
    }

    /// Groups runs by window, and says for each group whether its window has ended.
    pub(crate) fn split(self, runs: &[Run]) -> impl Iterator<Item = (&[Run], bool)> {
        let groups = runs.chunk_by(move |a, b| self.end(a.written) == self.end(b.written));
        groups.map(move |runs| (runs, self.end(runs[0].written) < self.now))
    }

    /// The last second of the window that contains `written`. Windows grow with the age of their data,
    /// because any shorter limit drops all of it at once.
    fn end(self, written: u32) -> u64 {
        let written = u64::from(written);
        let fits = |span: &u64| {
            let age = self.now.saturating_sub(written | span);
            span + RESERVED_SECONDS <= self.limit.max(age) / 10
        };
        // No longer span can fit. A sweep calls this for every run, so the search starts here.
        let longest = self.limit.max(self.now.saturating_sub(written)) / 10;
        let most_bits = (longest + 1).ilog2().min(u32::BITS - 1);
        written | (1..=most_bits).rev().map(|bits| (1 << bits) - 1).find(fits).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn repeated_merges_stay_within_the_tolerance(
            appended in 0..2_000_000_000u32,
            assumed in 0..=ASSUMED_LIMIT_SECONDS,
            factor in 1..30u64,
        ) {
            let (limit, mut written) = (assumed * factor, appended);
            for step in 0..=50 {
                let now = u64::from(appended) + limit * step / 50;
                written = MergeWindows { limit: assumed, now }.end(written).try_into().unwrap();
            }
            prop_assert!(u64::from(written - appended) + 15 <= (limit / 10).max(15));
        }
    }

    #[test]
    fn a_year_has_few_windows() {
        let year = 365 * 86_400;
        let windows = MergeWindows { limit: ASSUMED_LIMIT_SECONDS, now: u64::from(year) };
        let ends: BTreeSet<u64> = (0..year).step_by(3_600).map(|written| windows.end(written)).collect();
        assert!(ends.len() < 120, "{}", ends.len());
    }
}
