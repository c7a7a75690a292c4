//! Throttles store requests.
//!
//! While many reads and writes fail, there are no hedges and deletion slows down. While all of them fail and the store
//! asks for a pause with `Retry-After`, only probes are sent. A few failures change nothing.

use crate::metrics::stats::Method;
use headwater_node_env::Env;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Range;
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
    retry_at: Duration,
    /// From the first to the last of the refusals that have followed each other closely.
    refusals: Option<Range<Duration>>,
    /// For each of the latest reads and writes, when it failed.
    outcomes: VecDeque<Option<Duration>>,
    /// Consecutive failures. Stores limit reads and writes separately.
    failed_reads: usize,
    failed_writes: usize,
    /// By method, so that no listing or delete takes the turn of a request whose success would end the delay.
    next_probes: BTreeMap<Method, Duration>,
}

impl State {
    fn consecutive_failures(&mut self, method: Method) -> &mut usize {
        match method {
            Method::Get | Method::List => &mut self.failed_reads,
            Method::Put | Method::Delete => &mut self.failed_writes,
        }
    }

    /// Whether a request may be sent now.
    fn admit(&mut self, method: Method, now: Duration) -> bool {
        if now >= self.retry_at || *self.consecutive_failures(method) < FAILURES {
            return true;
        }
        let next_probe = self.next_probes.entry(method).or_default();
        let is_probe = now >= *next_probe;
        if is_probe {
            *next_probe = now + PROBE_INTERVAL;
        }
        is_probe
    }

    /// Whether several of the latest `requests` have failed recently.
    fn has_failures(&self, requests: usize, now: Duration) -> bool {
        let failures = self.outcomes.iter().rev().take(requests).flatten();
        failures.filter(|at| now < **at + FAILURE_MEMORY).count() >= FAILURES
    }
}

/// Upper bound on `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);
/// A store is often back long before its `Retry-After` ends.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Throttling is reported after this long.
const REPORT_AFTER: Duration = Duration::from_secs(10);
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

    /// Records a response with status 429 or 503, and its `Retry-After`.
    pub(crate) fn record_refusal(&self, retry_after: Option<Duration>) {
        let now = self.env.clock.monotonic();
        let mut state = self.state.lock();
        state.retry_at = state.retry_at.max(now + retry_after.unwrap_or_default().min(MAX_RETRY_AFTER));
        let earlier = state.refusals.take().filter(|period| now < period.end + FAILURE_MEMORY);
        state.refusals = Some(earlier.map_or(now, |period| period.start)..now);
    }

    /// Waits until a request may be sent, with jitter to avoid a thundering herd. Returns the time waited.
    pub(crate) async fn wait(&self, method: Method) -> Duration {
        let started = self.env.clock.monotonic();
        while !self.state.lock().admit(method, self.env.clock.monotonic()) {
            let delay_ms = 1 + self.env.entropy.u64() % PROBE_INTERVAL.as_millis() as u64;
            self.env.clock.sleep(Duration::from_millis(delay_ms)).await;
        }
        self.env.clock.monotonic() - started
    }

    /// Waits until a key whose write was throttled can be written again. Other requests continue.
    pub(crate) async fn wait_for_key(&self) {
        self.env.clock.sleep(KEY_WRITE_INTERVAL).await;
    }

    /// Records a failed read or write.
    pub(crate) fn record_failure(&self, method: Method) {
        self.record(method, Some(self.env.clock.monotonic()));
    }

    /// Records a successful read or write.
    pub(crate) fn record_success(&self, method: Method) {
        self.record(method, None);
    }

    /// Ends the delay of writes, after the success of one that is not recorded.
    pub(crate) fn resume_writes(&self) {
        self.state.lock().failed_writes = 0;
    }

    fn record(&self, method: Method, failed_at: Option<Duration>) {
        let mut state = self.state.lock();
        let failures = state.consecutive_failures(method);
        *failures = if failed_at.is_some() { *failures + 1 } else { 0 };
        let outcomes = &mut state.outcomes;
        if outcomes.len() == REQUESTS {
            outcomes.pop_front();
        }
        outcomes.push_back(failed_at);
    }

    /// Whether the store rejects many requests.
    pub(crate) fn is_throttling(&self) -> bool {
        self.state.lock().has_failures(REQUESTS, self.env.clock.monotonic())
    }

    /// How long the store has been refusing requests, if that is worth reporting.
    pub(crate) fn lasting(&self) -> Option<Duration> {
        let period = self.state.lock().refusals.clone()?;
        let is_current = self.env.clock.monotonic() < period.end + FAILURE_MEMORY && self.is_throttling();
        Some(period.end.saturating_sub(period.start)).filter(|lasted| is_current && *lasted >= REPORT_AFTER)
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
    use headwater_node_env::sim::World;

    fn throttle() -> (Throttle, Env) {
        let env = World::new(1).env("n1");
        (Throttle::new(env.clone()), env)
    }

    /// Cases: OBJ-01.
    #[tokio::test(start_paused = true)]
    async fn only_repeated_refusals_delay_other_requests() {
        let (throttle, _) = throttle();
        for failures in 1..=FAILURES {
            throttle.record_refusal(Some(MAX_RETRY_AFTER));
            throttle.record_failure(Method::Get);
            let waited = async |method| throttle.wait(method).await + throttle.wait(method).await;
            assert_eq!(waited(Method::Get).await.is_zero(), failures < FAILURES);
            assert_eq!(waited(Method::Put).await, Duration::ZERO);
        }
    }

    /// Cases: OBJ-01.
    #[tokio::test(start_paused = true)]
    async fn a_refusing_store_gets_only_probes_until_one_succeeds() {
        const OUTAGE: Duration = Duration::from_secs(20);
        let (throttle, env) = throttle();
        let back_at = env.clock.monotonic() + OUTAGE;
        let request = async |_| {
            let mut refusals = 0;
            loop {
                throttle.wait(Method::Put).await;
                let now = env.clock.monotonic();
                if now >= back_at {
                    throttle.record_success(Method::Put);
                    return (refusals, now - back_at);
                }
                throttle.record_refusal(Some(MAX_RETRY_AFTER));
                throttle.record_failure(Method::Put);
                assert_eq!(throttle.lasting().is_some(), now + OUTAGE >= back_at + REPORT_AFTER);
                refusals += 1;
            }
        };
        let results = futures_util::future::join_all((0..50).map(request)).await;
        let (refusals, mut delays): (Vec<u32>, Vec<_>) = results.into_iter().unzip();
        assert!((30..=45).contains(&refusals.iter().sum::<u32>()), "{refusals:?}");
        delays.sort();
        assert!(delays[49] <= 2 * PROBE_INTERVAL, "{delays:?}");
        assert!(delays[49] - delays[0] >= PROBE_INTERVAL / 2, "all at once: {delays:?}");
        assert_eq!(throttle.lasting(), None);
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
            throttle.record_failure(Method::Put);
            assert_eq!(admit().await, Some(Duration::ZERO));
            env.clock.sleep(Duration::from_secs(4)).await;
        }
        (0..FAILURES).for_each(|_| throttle.record_failure(Method::Put));
        assert_eq!(admit().await, None);
        throttle.record_success(Method::Put);
        assert_eq!(admit().await, Some(DELETE_DELAY));
        (0..REQUESTS).for_each(|_| throttle.record_success(Method::Put));
        assert_eq!(admit().await, Some(Duration::ZERO));
    }
}
