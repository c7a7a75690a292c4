//! Decides when requests are sent and when a run ends. Times are relative to the start of the run.

use std::time::Duration;

/// How long after its duration an open loop still sends overdue requests.
const GRACE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Schedule {
    /// This many operations, as fast as possible.
    Count(usize),
    /// Like `Count`, but each worker stops at its first failure.
    CountUntilFailure(usize),
    /// Each worker sends a request as soon as it has the previous response.
    ClosedLoop(Duration),
    /// `rate` evenly spaced operations per second, regardless of response times.
    OpenLoop { rate: u32, duration: Duration },
}

impl Schedule {
    /// The number of operations, if it is known in advance.
    pub(crate) fn total(self) -> Option<usize> {
        match self {
            Schedule::Count(count) | Schedule::CountUntilFailure(count) => Some(count),
            Schedule::ClosedLoop(_) => None,
            Schedule::OpenLoop { rate, duration } => {
                let total = (duration.as_nanos() * u128::from(rate)).div_ceil(1_000_000_000);
                Some(total.try_into().unwrap_or(usize::MAX))
            }
        }
    }

    pub(crate) fn duration(self) -> Option<Duration> {
        match self {
            Schedule::Count(_) | Schedule::CountUntilFailure(_) => None,
            Schedule::ClosedLoop(duration) | Schedule::OpenLoop { duration, .. } => Some(duration),
        }
    }

    /// The intended send time of an operation in an open loop.
    pub(crate) fn due(self, number: usize) -> Option<Duration> {
        let Schedule::OpenLoop { rate, .. } = self else { return None };
        Some(Duration::from_secs(number as u64) / rate)
    }

    /// Whether a worker with this many failures must stop, even if operations remain.
    pub(crate) fn is_over(self, now: Duration, failures: u64) -> bool {
        match self {
            Schedule::Count(_) => false,
            Schedule::CountUntilFailure(_) => failures > 0,
            Schedule::ClosedLoop(duration) => now >= duration,
            Schedule::OpenLoop { duration, .. } => now >= duration.saturating_add(GRACE),
        }
    }
}
