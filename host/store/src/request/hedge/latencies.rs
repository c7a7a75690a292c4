//! When a request is slow among recent ones of its kind, and whether a copy is affordable. Pure.

use std::collections::VecDeque;
use std::time::Duration;

const SAMPLES: usize = 128;
/// The percentiles are computed after this many samples, and after each of the first ones.
const UPDATE_INTERVAL: u64 = 8;
/// One copy is allowed for this many requests.
const COPY_COST: u32 = 10;
/// The most that quiet periods can save.
const MAX_BUDGET: u32 = 10 * COPY_COST;
/// The part of the budget that is kept for requests that are far beyond the usual time.
const RESERVE: u32 = MAX_BUDGET / 2;

/// The recent requests of one method and size.
#[derive(Default)]
pub(super) struct Latencies {
    recent: VecDeque<Duration>,
    recorded: u64,
    /// The time within which most requests succeed.
    usual: Duration,
    spent: u32,
}

impl Latencies {
    /// Records a successful request.
    pub(crate) fn record(&mut self, latency: Duration) {
        if self.recent.len() == SAMPLES {
            self.recent.pop_front();
        }
        self.recent.push_back(latency);
        self.recorded += 1;
        self.spent = self.spent.saturating_sub(1);
        if self.recorded < UPDATE_INTERVAL || self.recorded.is_multiple_of(UPDATE_INTERVAL) {
            let mut sorted = Vec::from_iter(self.recent.iter().copied());
            sorted.sort_unstable();
            let percentile = |percent: usize| sorted[(sorted.len() - 1) * percent / 100];
            // An even store needs no copies, and frequent stragglers must not pass for the norm.
            self.usual = percentile(95).clamp(percentile(50) * 2, percentile(50) * 4);
        }
    }

    /// The time after which a request is slow. `None` until one has succeeded.
    pub(crate) fn slow_after(&self) -> Option<Duration> {
        // Two slow responses in a row mean that the store has slowed down, which the percentiles show only later.
        let latest = self.recent.iter().rev().take(2).min()?;
        Some(self.usual.max(*latest * 2))
    }

    /// Pays for a copy if the budget allows it.
    pub(crate) fn try_spend(&mut self, may_use_reserve: bool) -> bool {
        let limit = if may_use_reserve { MAX_BUDGET } else { MAX_BUDGET - RESERVE };
        let is_affordable = self.spent + COPY_COST <= limit;
        if is_affordable {
            self.spent += COPY_COST;
        }
        is_affordable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slow_after_ms(samples: impl IntoIterator<Item = u64>) -> Option<u128> {
        let mut latencies = Latencies::default();
        samples.into_iter().for_each(|millis| latencies.record(Duration::from_millis(millis)));
        latencies.slow_after().map(|time| time.as_millis())
    }

    #[test]
    fn the_limit_follows_the_store_but_not_its_stragglers() {
        assert_eq!(slow_after_ms([]), None);
        assert_eq!(slow_after_ms([60; 128]), Some(120));
        assert_eq!(slow_after_ms([170, 60, 60, 60].repeat(32)), Some(170));
        assert_eq!(slow_after_ms([3_000, 60, 60, 60].repeat(32)), Some(240));
        assert_eq!(slow_after_ms([60; 127].into_iter().chain([3_000])), Some(120));
        assert_eq!(slow_after_ms([60; 126].into_iter().chain([3_000, 3_000])), Some(6_000));
    }

    #[test]
    fn copies_are_a_tenth_of_the_requests_and_some_are_kept_for_stragglers() {
        let mut latencies = Latencies::default();
        let mut affordable = |reserve| (0..100).filter(|_| latencies.try_spend(reserve)).count();
        assert_eq!([affordable(false), affordable(true)], [5, 5]);
        let copies = (0..1_000).filter(|_| {
            latencies.record(Duration::from_millis(60));
            latencies.try_spend(true)
        });
        assert_eq!(copies.count(), 100);
    }
}
