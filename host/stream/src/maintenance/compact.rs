//! Merges small adjacent runs of open streams, so that metadata size and read cost do not grow with the
//! number of commits.
//!
//! Compaction is size-tiered, so each byte is rewritten only a few times. One command swaps in the new
//! object, and garbage collection deletes the old ones.

use crate::Inner;
use crate::age::MergeWindows;
use crate::api::StreamError;
use crate::open::{OpenStream, Phase};
use futures_util::stream::{self, StreamExt};
use headwater_env::{add, count};
use headwater_metadata::{Command, Position, Run};
use headwater_store::compact;
use headwater_store::object;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Streams compacted concurrently, so that runs do not pile up on a slow store.
const CONCURRENCY: usize = 8;
/// Minimum number of runs to merge.
const MIN_RUNS: usize = 16;
/// Minimum for small runs in a window that has ended and so gets no more.
const MIN_FINAL_RUNS: usize = 4;
/// Upper bound of the smallest size class.
const SMALLEST_CLASS: u64 = 4 << 10;
/// Ratio between consecutive size classes.
const CLASS_RATIO: u64 = 8;

impl Inner {
    pub(crate) async fn compact_loop(self: Arc<Self>) {
        let mut ended = self.ended.subscribe();
        let mut stopping = self.stopping.subscribe();
        loop {
            tokio::select! {
                biased;
                _ = ended.wait_for(|ended| *ended) => return,
                _ = stopping.wait_for(|stopping| *stopping) => return,
                () = self.env.clock.sleep(self.options.compact_every) => {}
            }
            let all = stream::iter(self.registry.all());
            all.for_each_concurrent(CONCURRENCY, |stream| self.clone().try_to_compact(stream)).await;
        }
    }

    async fn try_to_compact(self: Arc<Self>, stream: Arc<OpenStream>) {
        if *self.ended.borrow() || *self.stopping.borrow() {
            return;
        }
        if let Err(error) = self.compact(&stream).await {
            tracing::debug!(stream = %stream.id, %error, "compaction failed; will retry");
        }
    }

    async fn compact(&self, stream: &OpenStream) -> Result<(), StreamError> {
        let view = self.log.view();
        let Some(committed) = view.stream(stream.id) else { return Ok(()) };
        if committed.runs.len() < MIN_RUNS || stream.published().phase != Phase::Serving {
            return Ok(());
        }
        let Some(now_ms) = self.earliest_ms() else { return Ok(()) };
        // Skip trimmed runs retained for forks, which may have gaps.
        let from = committed.start.max(Position(stream.lost_until.load(Relaxed)));
        let runs: Vec<Run> = committed.runs.iter().filter(|run| run.end > from).copied().collect();
        // Retry runs that failed to read separately, so that they do not block later runs.
        let failed = Position(stream.failed_until.load(Relaxed));
        let (failed, others) = runs.split_at(runs.partition_point(|run| run.end <= failed));
        let windows = MergeWindows::of(&view, stream.id, now_ms);
        // Merge only one set per pass, because the view is stale afterwards.
        if !self.merge(stream, others, windows).await? {
            self.merge(stream, failed, windows).await?;
            stream.failed_until.store(0, Relaxed);
        }
        Ok(())
    }

    /// Merges some of `runs`. Returns false if none are worth merging.
    async fn merge(
        &self,
        stream: &OpenStream,
        runs: &[Run],
        windows: MergeWindows,
    ) -> Result<bool, StreamError> {
        let chosen = windows
            .split(runs)
            .find_map(|(runs, is_final)| Some(&runs[choose(runs, self.options.run_bytes, is_final)?]));
        let Some(merged) = chosen else { return Ok(false) };
        let read = compact::concatenate(
            &self.store,
            &self.rewrite_permits,
            &self.keys,
            stream.id,
            stream.epoch,
            merged,
        )
        .await;
        if let (Err(error), Some(last)) = (&read, merged.last()) {
            let mark = if error.is_loss() { &stream.lost_until } else { &stream.failed_until };
            mark.store(last.end.0, Relaxed);
        }
        let object = read.map_err(crate::lifecycle::acquire::store_error)?;
        let _guard = self.guard_objects([object.key]);
        let put = object::put(&self.store, &object).await;
        put.map_err(|error| StreamError::Store(error.to_string().into()))?;
        let Some(run) = object.runs.first().and_then(|run| run.run) else { return Ok(true) };
        let outcome = self.settle(Command::Replace { stream: stream.id, epoch: stream.epoch, run }).await?;
        if self.log.view().refers_to(object.key) {
            count(&self.counters.compactions);
            add(&self.counters.compacted_runs, merged.len() as u64);
        } else {
            tracing::debug!(stream = %stream.id, ?outcome, "compaction was not applied");
        }
        Ok(true)
    }
}

/// Picks adjacent runs up to one size class, totalling at most `largest` bytes. Prefers the smallest class.
fn choose(runs: &[Run], largest: u64, is_final: bool) -> Option<Range<usize>> {
    let mut class = SMALLEST_CLASS;
    while class <= largest {
        let is_small = class <= SMALLEST_CLASS * CLASS_RATIO;
        let min_runs = if is_final && is_small { MIN_FINAL_RUNS } else { MIN_RUNS };
        let (mut from, mut bytes) = (0, 0);
        for (i, run) in runs.iter().enumerate() {
            if run.bytes() >= class || bytes + run.bytes() > largest {
                if should_merge(&runs[from..i], bytes, min_runs) {
                    return Some(from..i);
                }
                (from, bytes) = (i, 0);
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
    use headwater_metadata::{Epoch, NodeId, ObjectKey, Position, Session};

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
    fn enough_runs_of_a_size_are_joined() {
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
}
