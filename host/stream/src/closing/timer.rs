//! The close timer of an open stream. Pure.
//!
//! It runs on the owner's monotonic clock.

use headwater_node_metadata::Renewal;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

/// Added to the limit, because a wait restarts slightly before the writer has its response.
const MARGIN_MS: i64 = 250;
/// A stream is not closed this soon after it is opened, so that the appends that have waited for it come first.
const OPEN_GRACE_MS: i64 = 500;

/// Times are in monotonic milliseconds. They are signed, because a wait can be older than the process.
pub(crate) struct Timer {
    limit_ms: i64,
    opened_ms: i64,
    started_ms: AtomicI64,
}

impl Timer {
    /// A timer whose wait begins at `now`.
    pub(crate) fn new(seconds: u64, now: Duration) -> Timer {
        let limit_ms = millis(Duration::from_secs(seconds));
        Timer { limit_ms, opened_ms: millis(now), started_ms: AtomicI64::new(millis(now)) }
    }

    /// A timer whose stream is opened at `now`, and which had run for `waited` at the earlier time `at`.
    pub(crate) fn resume(seconds: u64, now: Duration, waited: Duration, at: Duration) -> Timer {
        Timer { started_ms: AtomicI64::new(millis(at) - millis(waited)), ..Timer::new(seconds, now) }
    }

    /// Starts the wait again.
    pub(crate) fn restart(&self, now: Duration) {
        self.started_ms.fetch_max(millis(now), Relaxed);
    }

    /// The time from which the stream may be closed, if the last outage has ended at `available_since`.
    pub(crate) fn due(&self, available_since: Duration) -> Duration {
        let ends_ms =
            self.started_ms(available_since).saturating_add(self.limit_ms).saturating_add(MARGIN_MS);
        Duration::from_millis(ends_ms.max(self.opened_ms + OPEN_GRACE_MS).unsigned_abs())
    }

    /// What the next owner needs. `now` is `latest_ms` or earlier in cluster time.
    pub(crate) fn renewal(&self, available_since: Duration, now: Duration, latest_ms: u64) -> Renewal {
        let waited_ms = (millis(now) - self.started_ms(available_since)).max(0).unsigned_abs();
        Renewal { started_ms: latest_ms.saturating_sub(waited_ms), recorded_ms: latest_ms }
    }

    fn started_ms(&self, available_since: Duration) -> i64 {
        let started_ms = self.started_ms.load(Relaxed);
        // The caller of `resume` has accounted for earlier outages.
        if millis(available_since) > self.opened_ms {
            started_ms.max(millis(available_since))
        } else {
            started_ms
        }
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn a_wait_can_be_older_than_the_process() {
        let timer = Timer::resume(60, seconds(15), seconds(20), seconds(5));
        assert_eq!(timer.due(seconds(1)).as_secs(), 45);
    }

    #[test]
    fn an_append_or_an_outage_restarts_the_wait() {
        let timer = Timer::new(60, seconds(10));
        assert_eq!(timer.due(seconds(5)).as_secs(), 70);
        assert_eq!(timer.due(seconds(20)).as_secs(), 80);
        timer.restart(seconds(30));
        assert_eq!(timer.due(seconds(20)).as_secs(), 90);
        assert_eq!(
            timer.renewal(seconds(20), seconds(50), 120_000),
            Renewal { started_ms: 100_000, recorded_ms: 120_000 }
        );
    }

    #[test]
    fn an_overdue_stream_first_serves_the_appends_that_waited_for_it() {
        let timer = Timer::resume(60, seconds(900), seconds(20), seconds(5));
        assert_eq!(timer.due(Duration::ZERO), Duration::from_millis(900_500));
    }
}
