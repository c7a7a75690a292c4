//! Time budget for policy calls. Fuel bounds time only roughly: a memory-bound policy can take a hundred
//! times longer on the same fuel and still succeed.
//!
//! Only the CPU time of the calling thread is charged, so that a node that is starved of CPU does not blame the
//! policy. The budget applies to the average, because a stall of a virtual machine can count as CPU time.

use headwater_node_env::Clock;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

/// Maximum accumulated credit, which absorbs slow starts and machine stalls.
const MAX_CREDIT: Duration = Duration::from_secs(1);
/// Maximum charge per call. Fuel runs out sooner, so any excess is a machine stall.
const MAX_CHARGE: Duration = Duration::from_millis(200);

/// How long a call took.
pub(crate) struct Timing {
    /// Includes the time in which the thread waited for a CPU.
    pub elapsed: Duration,
    pub cpu: Duration,
}

impl Timing {
    pub(crate) fn of<T>(clock: &dyn Clock, call: impl FnOnce() -> T) -> (T, Timing) {
        let start = clock.monotonic();
        let cpu_start = clock.thread_time();
        let result = call();
        let cpu = clock.thread_time().saturating_sub(cpu_start);
        let elapsed = clock.monotonic().saturating_sub(start);
        (result, Timing { elapsed, cpu })
    }
}

/// A token bucket of time, refilled and charged by each call.
pub(crate) struct TimeBudget {
    /// Remaining credit in nanoseconds; negative when overdrawn.
    left: AtomicI64,
}

impl TimeBudget {
    pub(crate) fn new() -> TimeBudget {
        TimeBudget { left: AtomicI64::new(nanos(MAX_CREDIT)) }
    }

    /// Credits `earned` and charges `took`. Returns whether the policy is within budget.
    pub(crate) fn spend(&self, took: Duration, earned: Duration) -> bool {
        let left = self.left.load(Relaxed);
        if took <= earned && left >= nanos(MAX_CREDIT) {
            return true;
        }
        let change = nanos(earned) - nanos(took.min(MAX_CHARGE));
        let next = |left: i64| Some((left + change).min(nanos(MAX_CREDIT)));
        // The closure never declines.
        let before = self.left.try_update(Relaxed, Relaxed, next).unwrap_or(left);
        before + change >= 0
    }
}

fn nanos(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn budget_applies_to_the_average() {
        let time_budget = TimeBudget::new();
        assert!((0..10_000).all(|_| time_budget.spend(MS, MS)), "spending equals the refill");
        assert!(
            (0..10)
                .all(|_| time_budget.spend(100 * MS, MS) && (0..99).all(|_| time_budget.spend(MS / 2, MS)))
        );
        let slow = (0..).take_while(|_| time_budget.spend(21 * MS, MS)).count();
        assert!((20..=50).contains(&slow), "{slow} calls of 21 ms");
        assert!(!time_budget.spend(21 * MS, MS));
        assert!((0..100).any(|_| time_budget.spend(MS / 2, MS)), "fast calls restore the credit");
    }

    #[test]
    fn tolerates_a_machine_stall() {
        let time_budget = TimeBudget::new();
        assert!(time_budget.spend(Duration::from_secs(3600), MS));
        assert!(time_budget.spend(MS, MS));
    }
}
