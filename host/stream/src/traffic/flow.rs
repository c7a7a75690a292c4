//! Turns counts into exponential moving averages. Pure.
//!
//! These averages are linear, so those of different nodes can be added and subtracted.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time constant of append and byte rates.
pub const TRAFFIC_WINDOW: Duration = Duration::from_secs(10);
/// The time constant of live reads. An SSE reader sends only one request a minute.
const READS_WINDOW: Duration = Duration::from_secs(60);
/// A single append decays to this rate in 46 s.
const NEGLIGIBLE: f32 = 0.001;

/// The requests for one stream that a node served, or that it sent to one other node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Flow {
    /// Appends per second.
    pub appends: f32,
    /// Their bytes per second.
    pub bytes: f32,
    /// Live reads begun per second.
    pub reads: f32,
    /// Live reads in progress.
    pub readers: u32,
}

/// The requests since the last sample.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub appends: u64,
    pub bytes: u64,
    pub reads: u64,
}

/// The weights for the time since the last sample.
#[derive(Clone, Copy)]
pub(crate) struct Interval {
    appends: Weights,
    reads: Weights,
}

#[derive(Clone, Copy)]
struct Weights {
    rate: f32,
    count: f32,
}

impl Weights {
    fn new(elapsed: Duration, window: Duration) -> Weights {
        let seconds = elapsed.as_secs_f64().max(1e-6);
        let kept = (-seconds / window.as_secs_f64()).exp();
        Weights { rate: kept as f32, count: ((1.0 - kept) / seconds) as f32 }
    }

    fn apply(self, rate: f32, count: u64) -> f32 {
        rate * self.rate + count as f32 * self.count
    }
}

impl Interval {
    pub(crate) fn new(elapsed: Duration) -> Interval {
        Interval {
            appends: Weights::new(elapsed, TRAFFIC_WINDOW),
            reads: Weights::new(elapsed, READS_WINDOW),
        }
    }

    /// The rates at the end of this interval.
    pub(crate) fn advance(self, flow: Flow, counts: Counts) -> Flow {
        Flow {
            appends: self.appends.apply(flow.appends, counts.appends),
            bytes: self.appends.apply(flow.bytes, counts.bytes),
            reads: self.reads.apply(flow.reads, counts.reads),
            readers: flow.readers,
        }
    }
}

impl Flow {
    /// Decides which flows to keep when there are too many.
    pub(crate) fn weight(self) -> f32 {
        self.appends + self.bytes / 16384.0 + self.reads + self.readers as f32
    }

    pub(crate) fn is_negligible(self) -> bool {
        self.appends < NEGLIGIBLE && self.reads < NEGLIGIBLE && self.readers == 0
    }
}

/// The append rates of an open stream, derived from its totals.
#[derive(Default)]
pub(crate) struct Meter {
    /// The appends and bytes at the last sample.
    totals: (u64, u64),
    flow: Flow,
}

impl Meter {
    /// The rates at the last sample, and what was appended since.
    pub(crate) fn read(&self, (appends, bytes): (u64, u64)) -> (Flow, Counts) {
        let appends = appends.saturating_sub(self.totals.0);
        let bytes = bytes.saturating_sub(self.totals.1);
        (self.flow, Counts { appends, bytes, reads: 0 })
    }

    /// Ends an interval and returns its counts.
    pub(crate) fn sample(&mut self, totals: (u64, u64), interval: Interval) -> Counts {
        let (flow, counts) = self.read(totals);
        let flow = Some(interval.advance(flow, counts)).filter(|flow| !flow.is_negligible());
        *self = Meter { totals, flow: flow.unwrap_or_default() };
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The append rate after each interval of this many milliseconds and appends.
    fn rates(intervals: impl Iterator<Item = (u64, u64)>) -> Vec<f32> {
        let mut meter = Meter::default();
        let mut total = 0;
        let sample = |(millis, appends)| {
            total += appends;
            meter.sample((total, 0), Interval::new(Duration::from_millis(millis)));
            meter.flow.appends
        };
        intervals.map(sample).collect()
    }

    #[test]
    fn a_steady_rate_does_not_depend_on_the_intervals() {
        let even = rates([(2000, 200); 15].into_iter());
        let uneven = rates([(0, 0), (10, 1), (29_000, 2900), (990, 99)].into_iter());
        assert!((even[14] - 95.02).abs() < 0.01 && (uneven[3] - 95.02).abs() < 0.01, "{even:?} {uneven:?}");
    }

    #[test]
    fn a_slow_stream_stays_visible_until_it_stops() {
        let rates = rates((0..90).map(|turn| (2000, u64::from(turn < 60 && turn % 3 == 0))));
        assert!(rates[30..60].iter().all(|rate| (0.12..0.21).contains(rate)), "{rates:?}");
        assert_eq!(rates[89], 0.0);
    }
}
