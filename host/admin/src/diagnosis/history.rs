//! The node's request counters of the last 15 minutes, so that a dashboard's charts do not start empty.

use headwater_node_peer::TrafficCounters;
use std::collections::VecDeque;
use std::time::Duration;

/// The least time between two readings.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// Enough for 15 minutes of rates.
pub(crate) const READINGS: usize = 181;

/// Readings and their monotonic times, oldest first.
#[derive(Default)]
pub(crate) struct History(VecDeque<(Duration, TrafficCounters)>);

impl History {
    /// Adds a reading if one is due.
    pub(crate) fn record(&mut self, now: Duration, read: impl FnOnce() -> TrafficCounters) {
        if self.0.back().is_some_and(|(last, _)| now < *last + INTERVAL) {
            return;
        }
        if self.0.len() == READINGS {
            self.0.pop_front();
        }
        self.0.push_back((now, read()));
    }

    /// The readings and their ages, which do not depend on a node's wall clock.
    pub(crate) fn by_age(&self, now: Duration) -> Vec<(Duration, TrafficCounters)> {
        self.0.iter().map(|(at, counters)| (now.saturating_sub(*at), counters.clone())).collect()
    }
}
