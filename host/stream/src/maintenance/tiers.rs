//! Chooses the runs to merge. Pure.
//!
//! Compaction is size-tiered, so each byte is rewritten only a few times.

use headwater_node_metadata::Run;
use std::ops::Range;

/// Minimum number of runs to merge.
pub(crate) const MIN_RUNS: usize = 16;
/// Minimum in a window that has ended and so gets no more.
const MIN_FINAL_RUNS: usize = 4;
/// Upper bound of the smallest size class.
const SMALLEST_CLASS: u64 = 4 << 10;
/// Ratio between consecutive size classes.
const CLASS_RATIO: u64 = 8;

/// Yields disjoint sets to merge, so that a steady supply of small runs cannot starve the larger classes.
pub(crate) fn merge_sets(runs: &[Run], largest: u64, is_final: bool) -> impl Iterator<Item = &[Run]> {
    // A fast stream would rewrite all of its data to save few runs.
    let bytes: u64 = runs.iter().map(Run::bytes).sum();
    let is_slow = runs.len() <= MIN_RUNS || bytes / (runs.len() as u64) < largest / CLASS_RATIO;
    let mut remaining = vec![runs];
    std::iter::from_fn(move || {
        loop {
            let runs = remaining.pop()?;
            let whole = is_final.then(|| choose_whole(runs, largest)).flatten().filter(|_| is_slow);
            if let Some(chosen) = whole.or_else(|| choose(runs, largest, is_final)) {
                remaining.extend([&runs[chosen.end..], &runs[..chosen.start]]);
                return Some(&runs[chosen]);
            }
        }
    })
}

/// Picks as many adjacent runs of any size as fit into `largest` bytes. Fewer than [`MIN_FINAL_RUNS`] are merged only
/// if the result is too large to double again.
fn choose_whole(runs: &[Run], largest: u64) -> Option<Range<usize>> {
    let mut from = 0;
    while from < runs.len() {
        let mut count = 0;
        let mut bytes = 0;
        let mut biggest = 0;
        for run in &runs[from..] {
            if bytes + run.bytes() > largest {
                break;
            }
            count += 1;
            bytes += run.bytes();
            biggest = run.bytes().max(biggest);
        }
        let is_balanced = 2 * bytes >= 3 * biggest;
        if is_balanced && (count >= MIN_FINAL_RUNS || bytes > largest / 2) {
            return Some(from..from + count);
        }
        // Without its first run, a set that is too short may reach further.
        from += if count < MIN_FINAL_RUNS { 1 } else { count };
    }
    None
}

/// Picks adjacent runs up to one size class, totalling at most `largest` bytes. Prefers the smallest class.
fn choose(runs: &[Run], largest: u64, is_final: bool) -> Option<Range<usize>> {
    let mut class = SMALLEST_CLASS;
    while class <= largest {
        let is_small = class <= SMALLEST_CLASS * CLASS_RATIO;
        let min_runs = if is_final && is_small { MIN_FINAL_RUNS } else { MIN_RUNS };
        let mut from = 0;
        let mut bytes = 0;
        for (i, run) in runs.iter().enumerate() {
            if run.bytes() >= class || bytes + run.bytes() > largest {
                if should_merge(&runs[from..i], bytes, min_runs) {
                    return Some(from..i);
                }
                from = i;
                bytes = 0;
            }
            if run.bytes() >= class {
                from = i + 1;
            } else {
                bytes += run.bytes();
            }
        }
        if should_merge(&runs[from..], bytes, min_runs) {
            return Some(from..runs.len());
        }
        class = class.saturating_mul(CLASS_RATIO);
    }
    None
}

/// Requires enough runs, and avoids rewriting a large run to absorb small ones.
fn should_merge(runs: &[Run], bytes: u64, min_runs: usize) -> bool {
    let largest = runs.iter().map(Run::bytes).max().unwrap_or(0);
    runs.len() >= min_runs && (largest < SMALLEST_CLASS || bytes >= 4 * largest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::{Epoch, NodeId, ObjectKey, Position, Session};

    fn runs(lens: &[u64]) -> Vec<Run> {
        let session = Session { node: NodeId(1), epoch: Epoch(1) };
        let mut end = 0;
        let run = |(number, len): (usize, &u64)| {
            let start = end;
            end += len;
            let object = ObjectKey { session, number: number as u64 };
            Run { start: Position(start), end: Position(end), object, offset: 0, crc: 0, written: 0 }
        };
        lens.iter().enumerate().map(run).collect()
    }

    #[test]
    fn enough_runs_of_one_size_are_merged() {
        let mb = 1 << 20;
        let chosen = |lens: &[u64]| choose(&runs(lens), 4 * mb, false);
        assert_eq!(chosen(&[1; 15]), None);
        assert_eq!(chosen(&[1; 16]), Some(0..16));
        assert_eq!(chosen(&[&[mb][..], &[1; 20]].concat()), Some(1..21));
        assert_eq!(chosen(&[&[1; 8][..], &[mb], &[1; 8]].concat()), None, "not worth a megabyte");
        assert_eq!(
            chosen(&[&[5000; 3][..], &[1; 20], &[5000; 3]].concat()),
            Some(3..23),
            "the smallest first"
        );
        assert_eq!(chosen(&[5000; 16]), Some(0..16));
        assert_eq!(chosen(&[mb; 100]), None, "only what fits together");
        assert_eq!(chosen(&[mb / 8; 100]), Some(0..32), "as much as fits together");
        assert_eq!(chosen(&[]), None);
        assert_eq!(choose(&runs(&[1; 4]), 4 * mb, true), Some(0..4));
        assert_eq!(choose(&runs(&[mb; 4]), 4 * mb, true), None);
    }

    #[test]
    fn an_ended_window_is_merged_whole_unless_its_stream_is_fast() {
        let kb = 1 << 10;
        let mb = 1 << 20;
        let sets = |lens: &[u64]| Vec::from_iter(merge_sets(&runs(lens), 4 * mb, true).map(<[Run]>::len));
        assert_eq!(sets(&[110 * kb, 110 * kb, 7 * kb, 400]), [4]);
        assert_eq!(sets(&[300 * kb; 3]), [0; 0], "the next window will hold more");
        assert_eq!(sets(&[1_300 * kb; 2]), [2]);
        assert_eq!(sets(&[3 * mb, 9, 9, 9, 9]), [4], "the large run is not rewritten");
        assert_eq!(sets(&[mb; 100]), [0; 0]);
    }

    #[test]
    fn every_class_is_merged_in_one_pass() {
        let runs = runs(&[&[5000; 17][..], &[1; 20], &[1 << 20], &[1; 16]].concat());
        let sets = merge_sets(&runs, 4 << 20, false).map(|set| (set[0].object.number, set.len()));
        assert_eq!(Vec::from_iter(sets), [(17, 20), (0, 17), (38, 16)]);
    }
}
