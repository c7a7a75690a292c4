//! Throttles store requests.
//!
//! All requests honour `Retry-After`. Garbage collection pauses while foreground requests fail, and short
//! timeouts are disabled while the store is slow.

use headwater_env::Env;
use parking_lot::Mutex;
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
    /// Time of the last failed foreground request.
    last_failure: Option<Duration>,
    /// Time of the last slow response.
    last_slow: Option<Duration>,
}

/// Upper bound on `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);
/// How long garbage collection pauses after a failure.
const GC_COOLDOWN: Duration = Duration::from_secs(5);
/// How long the store counts as slow after a slow response.
const SLOW_PERIOD: Duration = Duration::from_secs(60);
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

    /// Records a failed foreground request.
    pub(crate) fn record_failure(&self) {
        self.state.lock().last_failure = Some(self.env.clock.monotonic());
    }

    /// Whether background requests may be sent.
    pub(crate) fn allows_background(&self) -> bool {
        let now = self.env.clock.monotonic();
        self.state
            .lock()
            .last_failure
            .is_none_or(|last_failure| now.saturating_sub(last_failure) >= GC_COOLDOWN)
    }

    /// Records a slow response.
    pub(crate) fn record_slow(&self) {
        self.state.lock().last_slow = Some(self.env.clock.monotonic());
    }

    /// Whether recent responses were slow, in which case early retries would only add load.
    pub(crate) fn is_slow(&self) -> bool {
        let now = self.env.clock.monotonic();
        self.state.lock().last_slow.is_some_and(|last_slow| now.saturating_sub(last_slow) < SLOW_PERIOD)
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
    async fn garbage_collection_waits_for_a_quiet_period() {
        let (throttle, env) = throttle();
        assert!(throttle.allows_background());
        throttle.record_failure();
        assert!(!throttle.allows_background());
        env.clock.sleep(GC_COOLDOWN).await;
        assert!(throttle.allows_background());
    }
}
