//! Finds the merges of one stream, and looks at a bounded number of its runs in each pass. Pure.
//!
//! Each pass looks at the new runs and those just before them. Older runs can be merged only after their window has
//! ended or grown, so they are swept once per window, a page at a time.

use super::tiers::{MIN_RUNS, merge_sets};
use crate::age::MergeWindows;
use headwater_node_metadata::{Position, Run, Runs, State, Stream};

/// Enough for the runs that wait in all size classes.
const RECENT_RUNS: usize = 4 * MIN_RUNS;
const PAGE_RUNS: usize = 4_096;

/// What compaction knows about one open stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct Planner {
    /// Nothing was left to merge before this position. `None` before the first pass.
    seen: Option<Position>,
    /// Where the sweep continues, unless it has finished.
    sweep: Option<Position>,
    /// The window in which the last sweep began.
    swept_window: Option<u64>,
    /// Runs up to this position are skipped, because one of them is lost.
    lost_until: Position,
    /// A run up to this position failed to read in the last pass.
    failed_until: Position,
    /// The runs that sweeps have read since [`Planner::take_swept`].
    swept: usize,
}

/// Adjacent runs, and whether the stream has more before and after them.
struct Page {
    runs: Vec<Run>,
    has_earlier: bool,
    has_later: bool,
}

impl Planner {
    /// Returns sets of adjacent runs to merge. Sets that are not merged are returned again.
    pub fn plan(&mut self, state: &State, stream: &Stream, run_bytes: u64, now_ms: u64) -> Vec<Vec<Run>> {
        if stream.runs.len() < MIN_RUNS {
            return Vec::new();
        }

        let windows = MergeWindows::of(state, stream.id, now_ms);
        // Skip trimmed runs retained for forks, which may have gaps.
        let from = stream.start.max(self.lost_until);
        let is_new_window = self.swept_window != Some(windows.current());
        if self.sweep.is_none() && is_new_window {
            self.swept_window = Some(windows.current());
            self.sweep = Some(from);
        }
        if self.sweep.is_none() && self.seen == Some(stream.end) {
            return Vec::new();
        }

        let failed_until = std::mem::take(&mut self.failed_until);
        let merges = |page: &Page| page.merges(windows, failed_until, run_bytes);
        let mut recent = Page::around(&stream.runs, from, self.seen.unwrap_or(stream.end).max(from));
        let mut older = Vec::new();
        if let Some(sweep) = self.sweep.map(|sweep| sweep.max(from)) {
            let mut page = Page::sweep(&stream.runs, from, sweep, recent.start());
            self.swept += page.runs.len();
            if page.has_later {
                older = merges(&page);
                self.sweep = if older.is_empty() { page.end() } else { Some(sweep) };
            } else {
                page.runs.append(&mut recent.runs);
                recent = Page { has_later: recent.has_later, ..page };
                self.sweep = None;
            }
        }

        let newer = merges(&recent);
        self.seen = newer.iter().map(|runs| runs[0].start).min().or(recent.end()).or(Some(stream.end));
        newer.into_iter().chain(older).collect()
    }

    /// The number of older runs that were read since the last call.
    pub(crate) fn take_swept(&mut self) -> usize {
        std::mem::take(&mut self.swept)
    }

    /// Records that the runs of a merge, which ends at `end`, could not be read.
    pub(crate) fn record_failure(&mut self, end: Position, is_loss: bool) {
        let mark = if is_loss { &mut self.lost_until } else { &mut self.failed_until };
        *mark = end.max(*mark);
    }
}

impl Page {
    /// The runs just before `position` and those after it.
    fn around(all: &Runs, from: Position, position: Position) -> Page {
        let mut earlier = all.before(position).take_while(|run| run.end > from);
        let mut runs: Vec<Run> = earlier.by_ref().take(RECENT_RUNS).collect();
        let has_earlier = runs.len() == RECENT_RUNS && earlier.next().is_some();
        runs.reverse();
        let mut later = all.after(position);
        runs.extend(later.by_ref().take(PAGE_RUNS));
        Page { runs, has_earlier, has_later: later.next().is_some() }
    }

    /// The first runs between `position` and `end`. Only those count as later ones.
    fn sweep(all: &Runs, from: Position, position: Position, end: Position) -> Page {
        let mut later = all.after(position).take_while(|run| run.end <= end);
        let runs: Vec<Run> = later.by_ref().take(PAGE_RUNS).collect();
        let has_later = runs.len() == PAGE_RUNS && later.next().is_some();
        Page { runs, has_earlier: position > from, has_later }
    }

    fn start(&self) -> Position {
        self.runs.first().map_or(Position(0), |run| run.start)
    }

    fn end(&self) -> Option<Position> {
        self.runs.last().map(|run| run.end)
    }

    fn merges(&self, windows: MergeWindows, failed_until: Position, run_bytes: u64) -> Vec<Vec<Run>> {
        // Retry runs that failed to read separately, so that they do not block later runs.
        let (failed, others) = self.runs.split_at(self.runs.partition_point(|run| run.end <= failed_until));
        let is_whole = |window: &[Run]| {
            let is_cut_before = self.has_earlier && window.first() == self.runs.first();
            let is_cut_after = self.has_later && window.last() == self.runs.last();
            !is_cut_before && !is_cut_after
        };
        let groups = windows.split(others).chain(windows.split(failed));
        let sets =
            groups.flat_map(|(runs, has_ended)| merge_sets(runs, run_bytes, has_ended && is_whole(runs)));
        sets.map(<[Run]>::to_vec).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::testing::{Cluster, session};
    use headwater_node_metadata::*;

    const OWNER: Session = Session { node: NodeId(1), epoch: Epoch(10) };
    const DAY: u64 = 86_400;
    /// The first window of a stream without an age limit.
    const WINDOW: u64 = 8_192;

    /// One stream, whose commits and merges go through the state machine.
    struct Device {
        cluster: Cluster,
        id: StreamId,
        planner: Planner,
        objects: u64,
        rewritten: u64,
    }

    impl Device {
        fn new() -> Device {
            let mut cluster = Cluster::default();
            cluster.register(session(1, 10));
            cluster.apply(Entry::Upgrade(version::LATEST));
            let id = cluster.open_stream(OWNER, "/device");
            Device { cluster, id, planner: Planner::default(), objects: 0, rewritten: 0 }
        }

        fn stream(&self) -> &Stream {
            self.cluster.state.stream(self.id).unwrap()
        }

        fn run(&mut self, start: Position, end: Position, written: u64) -> Run {
            self.objects += 1;
            let object = ObjectKey { session: OWNER, number: self.objects };
            Run { start, end, object, offset: 0, crc: 0, written: written as u32 }
        }

        fn commit(&mut self, bytes: u64, now: u64) {
            let start = self.stream().end;
            let run = Some(self.run(start, Position(start.0 + bytes), now));
            let runs =
                vec![StreamRun { stream: self.id, epoch: StreamEpoch(1), run, checkpoint: None, eof: false }];
            self.cluster.propose(OWNER, Command::Commit { runs, trim: WalSeq(0) });
        }

        fn plan(&mut self, now: u64) -> Vec<Vec<Run>> {
            let state = &self.cluster.state;
            self.planner.plan(state, state.stream(self.id).unwrap(), 4 << 20, now * 1_000)
        }

        fn compact(&mut self, now: u64) {
            for runs in self.plan(now) {
                let last = runs[runs.len() - 1];
                let run = self.run(runs[0].start, last.end, last.written.into());
                self.rewritten += run.bytes();
                let outcome = self
                    .cluster
                    .propose(OWNER, Command::Replace { stream: self.id, epoch: StreamEpoch(1), run });
                assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
            }
        }

        /// Appends 200 bytes every 5 s, commits every 10 s and compacts every 30 s.
        fn write(&mut self, seconds: std::ops::Range<u64>) {
            for now in seconds.step_by(30) {
                (0..3).for_each(|commit| self.commit(400, now + 10 * commit));
                self.compact(now + 25);
            }
        }
    }

    /// The ageing tool runs a whole year commit by commit. Here only the last day is.
    #[test]
    fn a_slow_stream_has_few_runs_after_a_year() {
        let mut device = Device::new();
        for end in (WINDOW..364 * DAY).step_by(WINDOW as usize) {
            device.commit(40 * WINDOW, end - 1);
            if end % (4 * WINDOW) == 0 {
                device.compact(end);
            }
        }
        let old_bytes = device.stream().end.0;
        let old_rewritten = device.rewritten;
        device.write(364 * DAY..365 * DAY);
        assert!(device.stream().runs.len() <= 600, "{} runs", device.stream().runs.len());
        assert!(old_rewritten <= 2 * old_bytes, "a whole window is rewritten twice");
        let last_day = device.stream().runs.after(Position(old_bytes));
        let ended = last_day.filter(|run| u64::from(run.written) < 365 * DAY / WINDOW * WINDOW).count();
        assert!(ended as u64 <= 2 * DAY / WINDOW, "{ended} runs in the windows of the last day");
    }

    #[test]
    fn a_long_stream_is_swept_in_pages_while_its_new_runs_are_merged() {
        let mut device = Device::new();
        (0..PAGE_RUNS + 200).for_each(|_| device.commit(3 << 20, 0));
        (0..MIN_RUNS).for_each(|_| device.commit(1, 1));
        (0..200).for_each(|_| device.commit(3 << 20, 2));
        (0..MIN_RUNS).for_each(|_| device.commit(1, 3));
        let mut merged_at = || {
            let written = Vec::from_iter(device.plan(9).iter().map(|runs| runs[0].written));
            (written, device.planner.sweep.is_some())
        };
        assert_eq!(merged_at(), (vec![3], true));
        assert_eq!(merged_at(), (vec![1, 3], false));
        assert!(device.planner.take_swept() > PAGE_RUNS);
        device.compact(9);
        device.compact(9);
        assert_eq!(device.stream().runs.len(), PAGE_RUNS + 402);
        assert_eq!(device.planner.seen, Some(device.stream().end), "an idle stream is skipped");
    }
}
