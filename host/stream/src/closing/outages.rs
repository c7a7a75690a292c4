//! Tracks since when a session could accept appends without interruption, and when it has seen each log entry. Pure.

use headwater_node_metadata::{CloseTimer, WalSeq};
use std::collections::VecDeque;
use std::time::Duration;

/// A write or a pause of the process that lasts this long is an outage.
pub(crate) const STALL: Duration = Duration::from_secs(2);
/// Cluster time that departs from the monotonic clock by this much between two samples has been set.
const CLOCK_STEP: Duration = Duration::from_secs(1);
/// Two nodes can differ by this much in cluster time, because errors of up to 2 s are not corrected.
const MAX_SKEW: Duration = Duration::from_secs(4);
/// Enough samples for more than an hour.
const MAX_APPLIED: usize = 1 << 14;

/// The condition of a session at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Sample {
    /// Monotonic.
    pub now: Duration,
    /// Cluster time, if it is known.
    pub cluster_ms: Option<u64>,
    /// The last log entry in the view.
    pub index: u64,
    /// Some appends fail.
    pub is_down: bool,
    /// The oldest WAL write in flight.
    pub writing: Option<WalSeq>,
}

/// Times are monotonic.
pub(crate) struct Outages {
    last: Sample,
    /// When the write in flight was first seen.
    writing_since: Duration,
    /// The end of the last outage. During one, it is the present.
    pub available_since: Duration,
    /// The last log entry at that time.
    available_index: u64,
    /// Since when cluster time has advanced steadily.
    steady_since: Duration,
    /// Recent log indexes, and when they were first seen.
    applied: VecDeque<(u64, Duration)>,
}

impl Outages {
    /// Nothing is known about the time before `now`, at which the log ends at `index`.
    pub(crate) fn new(now: Duration, index: u64) -> Outages {
        Outages {
            last: Sample { now, cluster_ms: None, index, is_down: false, writing: None },
            writing_since: now,
            available_since: now,
            available_index: index,
            steady_since: now,
            applied: VecDeque::from([(index, now)]),
        }
    }

    /// Adds a sample. They must be taken more often than [`STALL`].
    pub(crate) fn observe(&mut self, sample: Sample) {
        let elapsed = sample.now.saturating_sub(self.last.now);
        if sample.writing.is_none() || sample.writing != self.last.writing {
            self.writing_since = sample.now;
        }
        if sample.is_down || elapsed >= STALL || sample.now >= self.writing_since + STALL {
            self.available_since = sample.now;
            self.available_index = sample.index;
        }
        let is_steady = sample.cluster_ms.zip(self.last.cluster_ms).is_some_and(|(now_ms, last_ms)| {
            Duration::from_millis(now_ms).abs_diff(Duration::from_millis(last_ms) + elapsed) < CLOCK_STEP
        });
        if !is_steady {
            self.steady_since = sample.now;
        }
        self.last = sample;
    }

    /// Remembers when the entries of the last sample were seen. Call it at a fixed rate, which bounds the memory.
    pub(crate) fn record_index(&mut self) {
        if self.applied.back().is_none_or(|(index, _)| *index < self.last.index) {
            if self.applied.len() == MAX_APPLIED {
                self.applied.pop_front();
            }
            self.applied.push_back((self.last.index, self.last.now));
        }
    }

    /// How long a recorded timer had run at some time, and that time. Neither favours an early close.
    pub(crate) fn progress(&self, timer: CloseTimer) -> (Duration, Duration) {
        if timer.index <= self.available_index {
            return (Duration::ZERO, self.available_since);
        }
        let waited =
            Duration::from_millis(timer.renewal.recorded_ms.saturating_sub(timer.renewal.started_ms));
        let earlier = self.applied.partition_point(|(index, _)| *index < timer.index);
        let seen = self.applied.get(earlier).map_or(self.last.now, |(_, at)| *at);
        match self.last.cluster_ms {
            // The entry is older than the samples.
            Some(now_ms) if earlier == 0 => {
                let age = Duration::from_millis(now_ms.saturating_sub(timer.renewal.recorded_ms));
                let recorded = (self.last.now + MAX_SKEW).saturating_sub(age);
                (waited, seen.min(recorded.max(self.steady_since).max(self.available_since)))
            }
            _ => (waited, seen),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::Renewal;

    /// The log gains an entry each second.
    fn sample(second: u64) -> Sample {
        let now = Duration::from_secs(second);
        Sample { now, cluster_ms: Some(second * 1000), index: second, is_down: false, writing: None }
    }

    fn observe(samples: impl IntoIterator<Item = Sample>) -> Outages {
        let mut outages = Outages::new(Duration::ZERO, 0);
        for sample in samples {
            outages.observe(sample);
            outages.record_index();
        }
        outages
    }

    /// The progress in seconds of a timer that had run for 20 s when it was recorded at `index`.
    fn progress(outages: &Outages, index: u64, recorded_ms: u64) -> (u64, u64) {
        let renewal = Renewal { started_ms: recorded_ms - 20_000, recorded_ms };
        let (waited, at) = outages.progress(CloseTimer { seconds: 60, renewal, index });
        (waited.as_secs(), at.as_secs())
    }

    #[test]
    fn a_fault_a_pause_and_a_stalled_write_are_outages() {
        let writing = |second, number| Sample { writing: Some(WalSeq(number)), ..sample(second) };
        for (samples, expected) in [
            (vec![sample(1), sample(2), sample(3)], 0),
            (vec![sample(1), Sample { is_down: true, ..sample(2) }, sample(3)], 2),
            (vec![sample(1), sample(3), sample(4)], 3),
            (vec![writing(1, 7), writing(2, 7), writing(3, 8), writing(4, 8)], 0),
            (vec![writing(1, 7), writing(2, 7), writing(3, 7), sample(4)], 3),
        ] {
            assert_eq!(observe(samples).available_since.as_secs(), expected);
        }
    }

    #[test]
    fn a_wait_continues_from_its_entry_unless_an_outage_followed() {
        let outages = observe((1..50).map(|second| Sample { is_down: second == 30, ..sample(second) }));
        assert_eq!(progress(&outages, 40, 38_000), (20, 40), "the recording clock does not matter");
        assert_eq!(progress(&outages, 30, 30_000), (0, 30));
    }

    #[test]
    fn an_entry_older_than_the_samples_is_dated_by_a_steady_clock() {
        let seconds = 1..MAX_APPLIED as u64 + 1_000;
        assert_eq!(progress(&observe(seconds.clone().map(sample)), 100, 100_000), (20, 104));
        let set_at_500 = seconds.map(|second| {
            let error_ms = if second < 500 { 0 } else { 60_000 };
            Sample { cluster_ms: Some(second * 1000 + error_ms), ..sample(second) }
        });
        assert_eq!(progress(&observe(set_at_500), 100, 100_000), (20, 500));
    }
}
