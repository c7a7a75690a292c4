//! A lock-free latency histogram with fixed buckets.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const BOUNDS_MICROS: [u64; 18] = [
    25, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000, 30_000_000,
];
const BUCKETS: usize = BOUNDS_MICROS.len() + 1;

/// Counts durations by bucket. An observation costs two atomic additions.
#[derive(Debug, Default)]
pub struct Histogram {
    /// In nanoseconds. It wraps after 584 years in total, which Prometheus treats as a counter reset.
    sum: AtomicU64,
    buckets: [AtomicU64; BUCKETS],
}

/// The values of a [`Histogram`] at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistogramSnapshot {
    /// Observations per bucket, not cumulative. The last bucket has no upper bound.
    pub buckets: [u64; BUCKETS],
    /// The sum of all observations.
    pub sum: Duration,
}

impl Histogram {
    /// The inclusive upper bounds of the buckets, in ascending order.
    pub const BOUNDS: [Duration; BOUNDS_MICROS.len()] = {
        let mut bounds = [Duration::ZERO; BOUNDS_MICROS.len()];
        let mut at = 0;
        while at < bounds.len() {
            bounds[at] = Duration::from_micros(BOUNDS_MICROS[at]);
            at += 1;
        }
        bounds
    };

    /// Records one duration.
    pub fn observe(&self, duration: Duration) {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_MICROS.partition_point(|bound| bound * 1_000 < nanos);
        self.buckets[bucket].fetch_add(1, Relaxed);
        self.sum.fetch_add(nanos, Relaxed);
    }

    /// The current values. The sum and the buckets may disagree about concurrent observations.
    pub fn snapshot(&self) -> HistogramSnapshot {
        HistogramSnapshot {
            buckets: self.buckets.each_ref().map(|bucket| bucket.load(Relaxed)),
            sum: Duration::from_nanos(self.sum.load(Relaxed)),
        }
    }
}

impl HistogramSnapshot {
    /// The number of observations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_upper_bound() {
        assert!(Histogram::BOUNDS.is_sorted());
        for (at, bound) in Histogram::BOUNDS.into_iter().enumerate() {
            let histogram = Histogram::default();
            let above = bound + Duration::from_nanos(1);
            histogram.observe(bound);
            histogram.observe(above);
            let snapshot = histogram.snapshot();
            assert_eq!(snapshot.buckets[at..=at + 1], [1, 1], "{bound:?}");
            assert_eq!((snapshot.count(), snapshot.sum), (2, bound + above));
        }
    }

    #[test]
    fn extreme_durations_are_counted() {
        let histogram = Histogram::default();
        histogram.observe(Duration::ZERO);
        histogram.observe(Duration::MAX);
        let buckets = histogram.snapshot().buckets;
        assert_eq!((buckets[0], buckets[BUCKETS - 1]), (1, 1));
    }
}
