//! A latency histogram with microsecond resolution and three significant digits.

use std::time::Duration;

#[derive(Clone, Debug)]
pub(crate) struct Histogram {
    micros: hdrhistogram::Histogram<u64>,
    /// The exact maximum; hdrhistogram rounds up to a bucket boundary.
    max: u64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram { micros: hdrhistogram::Histogram::new(3).expect("3 digits is a valid precision"), max: 0 }
    }
}

impl Histogram {
    pub(crate) fn record(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.micros.record(micros).expect("the histogram resizes automatically");
        self.max = self.max.max(micros);
    }

    pub(crate) fn merge(&mut self, other: &Histogram) {
        self.micros.add(&other.micros).expect("the histogram resizes automatically");
        self.max = self.max.max(other.max);
    }

    pub(crate) fn count(&self) -> u64 {
        self.micros.len()
    }

    /// The latency at a quantile from 0 to 1, or zero if the histogram is empty.
    pub(crate) fn quantile(&self, quantile: f64) -> Duration {
        Duration::from_micros(self.micros.value_at_quantile(quantile).min(self.max))
    }

    pub(crate) fn max(&self) -> Duration {
        Duration::from_micros(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_quantiles_are_within_a_thousandth() {
        for unit in [Duration::from_micros(1), Duration::from_millis(1), Duration::from_secs(1)] {
            let mut fast = Histogram::default();
            let mut slow = Histogram::default();
            (1..=100).for_each(|n| fast.record(unit * n));
            (101..=1_000).for_each(|n| slow.record(unit * n));
            fast.merge(&slow);
            assert_eq!(fast.count(), 1_000);
            for (quantile, exact) in [(0.5, unit * 500), (0.99, unit * 990), (0.999, unit * 999)] {
                let actual = fast.quantile(quantile);
                assert!((exact..=exact + exact / 1_000).contains(&actual), "{quantile}: {actual:?}");
            }
            assert_eq!((fast.quantile(1.0), fast.max()), (unit * 1_000, unit * 1_000));
        }
    }

    #[test]
    fn empty_histogram_reports_zero() {
        assert_eq!(Histogram::default().quantile(0.5), Duration::ZERO);
    }
}
