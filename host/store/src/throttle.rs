//! Throttles store requests.
//!
//! All requests honour `Retry-After`. While many reads and writes fail, there are no hedges and deletion slows
//! down. A few failures change nothing.

use headwater_env::Env;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Tracks overload signals from the store. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Throttle {
    env: Env,
    state: Arc<Mutex<State>>,
}

/// All times are monotonic.
#[derive(Debug, Default)]
struct State {
    /// End of the current `Retry-After` period.
    blocked_until: Duration,
    /// For each of the latest reads and writes, when it failed.
    outcomes: VecDeque<Option<Duration>>,
}

impl State {
    /// Whether several of the latest `requests` have failed recently.
    fn has_failures(&self, requests: usize, now: Duration) -> bool {
        let failures = self.outcomes.iter().rev().take(requests).flatten();
        failures.filter(|at| now < **at + FAILURE_MEMORY).count() >= FAILURES
    }
}

/// Upper bound on `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);
/// The store throttles if this many of the last [`REQUESTS`] have failed, and is down if they are the latest.
const FAILURES: usize = 3;
const REQUESTS: usize = 32;
/// Long enough for [`FAILURES`] attempts of one request with the longest backoff.
const FAILURE_MEMORY: Duration = Duration::from_secs(6);
/// The pause before each delete while the store throttles.
const DELETE_DELAY: Duration = Duration::from_secs(1);
/// Google Cloud Storage and R2 accept one write to a key in this time.
const KEY_WRITE_INTERVAL: Duration = Duration::from_secs(1);

impl Throttle {
    pub(crate) fn new(env: Env) -> Throttle {
        Throttle { env, state: Arc::default() }
    }

    fn remaining(&self) -> Duration {
        self.state.lock().blocked_until.saturating_sub(self.env.clock.monotonic())
    }

    /// Records a `Retry-After` delay.
    pub(crate) fn set_retry_after(&self, time: Duration) {
        let until = self.env.clock.monotonic() + time.min(MAX_RETRY_AFTER);
        let mut state = self.state.lock();
        state.blocked_until = until.max(state.blocked_until);
    }

    /// Waits out `Retry-After`, with jitter to avoid a thundering herd. Returns the time waited.
    pub(crate) async fn wait(&self) -> Duration {
        let started = self.env.clock.monotonic();
        loop {
            let remaining = self.remaining();
            if remaining.is_zero() {
                return self.env.clock.monotonic() - started;
            }
            let spread = u64::try_from(remaining.as_millis() / 4).unwrap_or(0).clamp(100, 2_000);
            let jitter = Duration::from_millis(self.env.entropy.u64() % spread);
            self.env.clock.sleep(remaining + jitter).await;
        }
    }

    /// Waits until a key whose write was throttled can be written again. Other requests continue.
    pub(crate) async fn wait_for_key(&self) {
        self.env.clock.sleep(KEY_WRITE_INTERVAL).await;
    }

    /// Records a failed read or write.
    pub(crate) fn record_failure(&self) {
        self.record(Some(self.env.clock.monotonic()));
    }

    /// Records a successful read or write.
    pub(crate) fn record_success(&self) {
        self.record(None);
    }

    fn record(&self, failed_at: Option<Duration>) {
        let outcomes = &mut self.state.lock().outcomes;
        if outcomes.len() == REQUESTS {
            outcomes.pop_front();
        }
        outcomes.push_back(failed_at);
    }

    /// Whether the store has asked for less load, or rejects many requests.
    pub(crate) fn is_throttling(&self) -> bool {
        let (now, state) = (self.env.clock.monotonic(), self.state.lock());
        now < state.blocked_until || state.has_failures(REQUESTS, now)
    }

    /// Delays a delete while the store throttles. Returns false while it is down.
    pub(crate) async fn admit_deletion(&self) -> bool {
        if self.state.lock().has_failures(FAILURES, self.env.clock.monotonic()) {
            return false;
        }
        if self.is_throttling() {
            self.env.clock.sleep(DELETE_DELAY).await;
        }
        true
    }
}

impl fmt::Debug for Throttle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.lock().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_env::sim::World;

    fn throttle() -> (Throttle, Env) {
        let env = World::new(1).env("n1");
        (Throttle::new(env.clone()), env)
    }

    /// Cases: OBJ-01.
    #[tokio::test(start_paused = true)]
    async fn waiters_resume_with_jitter_after_the_longest_delay() {
        let (throttle, env) = throttle();
        assert_eq!(throttle.wait().await, Duration::ZERO);
        throttle.set_retry_after(Duration::from_secs(20));
        throttle.set_retry_after(Duration::from_secs(1));
        let waiting = (0..50).map(|_| throttle.wait());
        let mut waited = futures_util::future::join_all(waiting).await;
        waited.sort();
        assert!(waited[0] >= Duration::from_secs(20), "{waited:?}");
        assert!(waited[49] <= Duration::from_secs(22), "{waited:?}");
        assert!(waited[49] - waited[0] >= Duration::from_secs(1), "all at once: {waited:?}");
        throttle.set_retry_after(Duration::from_secs(86_400));
        let started = env.clock.monotonic();
        throttle.wait().await;
        assert!(env.clock.monotonic() - started <= MAX_RETRY_AFTER + Duration::from_secs(2), "bounded");
    }

    /// Cases: OBJ-01.
    #[tokio::test(start_paused = true)]
    async fn deletion_slows_down_with_many_failures_and_stops_with_all() {
        let (throttle, env) = throttle();
        let admit = async || {
            let started = env.clock.monotonic();
            throttle.admit_deletion().await.then(|| env.clock.monotonic() - started)
        };
        for _ in 0..10 {
            throttle.record_failure();
            assert_eq!(admit().await, Some(Duration::ZERO));
            env.clock.sleep(Duration::from_secs(4)).await;
        }
        (0..FAILURES).for_each(|_| throttle.record_failure());
        assert_eq!(admit().await, None);
        throttle.record_success();
        assert_eq!(admit().await, Some(DELETE_DELAY));
        (0..REQUESTS).for_each(|_| throttle.record_success());
        assert_eq!(admit().await, Some(Duration::ZERO));
    }
}
