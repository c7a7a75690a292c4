//! Sends copies of a slow request to a remote store. The first result wins. See `docs/design/storage.md`.
//!
//! A *hedge* is sent once a request is slow among recent ones, within a budget. A request that has *stalled* for
//! seconds is resent regardless, because its connection may be dead.

#[cfg(test)]
mod hedge_test;
mod latencies;

use crate::Store;
use crate::metrics::stats::Method;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_node_env::{BoxFuture, count};
use latencies::Latencies;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;

/// Larger requests get no hedge, and a larger response is not requested twice, to bound memory and bandwidth.
pub(crate) const MAX_BYTES: usize = 8 << 20;
/// The sizes up to this form one class. Each further class is four times as large.
const SMALL_BYTES: usize = 64 << 10;
/// How often a request is considered for a hedge. The delay doubles each time.
const HEDGE_CHECKS: u32 = 3;

/// What the requests of one store have in common.
#[derive(Default)]
pub(crate) struct Hedging {
    /// By method and size class.
    latencies: Mutex<BTreeMap<(Method, u32), Latencies>>,
    losers: watch::Sender<Losers>,
    /// Set only by tests.
    pub is_off: AtomicBool,
}

/// The writes whose copies are still in flight, although one has won.
#[derive(Default)]
struct Losers {
    next: u64,
    running: BTreeSet<u64>,
}

/// When a request is sent again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResendIf {
    SlowOrStalled,
    Stalled,
    /// For test writes, regardless of throttling and the budget. They are few, and a slow one counts against the node.
    Slow,
}

/// One request and its copies.
pub(crate) struct Hedged<'a, T, E> {
    store: &'a Store,
    method: Method,
    bytes: usize,
    resend: ResendIf,
    /// Each also yields when it was sent.
    copies: FuturesUnordered<BoxFuture<'static, (Duration, Result<T, E>)>>,
}

/// What the copies of a read have received. Times are monotonic.
#[derive(Clone, Copy)]
pub(crate) struct Received {
    pub first: Duration,
    pub last: Duration,
    /// The size of the whole response.
    pub bytes: u64,
}

/// When the next copy is due. Times are monotonic.
struct Schedule {
    slow_after: Option<Duration>,
    hedge_at: Option<Duration>,
    checks: u32,
    waiting_since: Duration,
    stalls: u32,
}

/// How long a request may make no progress: 2 s twice, then 4 s and 8 s.
///
/// Several connections can die silently at once, and appends wait less than the timeout of a request. The time grows
/// quickly with the bytes that are sent, because resending a few MiB only takes bandwidth from other requests.
pub(crate) fn stall_timeout(sent_bytes: usize, stalls: u32) -> Duration {
    Duration::from_secs(2 << stalls.saturating_sub(1).min(3)) + Duration::from_millis(sent_bytes as u64 / 256)
}

impl Store {
    fn latencies<R>(&self, method: Method, bytes: usize, apply: impl FnOnce(&mut Latencies) -> R) -> R {
        let class = (bytes.saturating_sub(1) / SMALL_BYTES).checked_ilog(4).map_or(0, |log| log + 1);
        apply(self.hedging().latencies.lock().entry((method, class)).or_default())
    }

    /// Records a successful request.
    pub(crate) fn record_latency(&self, method: Method, bytes: usize, latency: Duration) {
        self.latencies(method, bytes, |latencies| latencies.record(latency));
    }

    /// The time after which a request is slow. `None` until one of its kind has succeeded.
    pub(crate) fn slow_after(&self, method: Method, bytes: usize) -> Option<Duration> {
        let measured = self.latencies(method, bytes, |latencies| latencies.slow_after())?;
        Some(measured.max(self.backend().min_hedge_delay()))
    }

    /// Waits for the copies of earlier writes that are still in flight. One could store a deleted object again.
    pub async fn wait_for_copies(&self) {
        let mut losers = self.hedging().losers.subscribe();
        let next = losers.borrow().next;
        // The sender lives in `self`, so this cannot fail.
        let _ = losers.wait_for(|losers| losers.running.first().is_none_or(|oldest| *oldest >= next)).await;
    }
}

impl<'a, T: Send + 'static, E: Send + 'static> Hedged<'a, T, E> {
    /// `bytes` is the size of what is written, or of what a read expects.
    pub(crate) fn new(store: &'a Store, method: Method, bytes: usize, resend: ResendIf) -> Self {
        Hedged { store, method, bytes, resend, copies: FuturesUnordered::new() }
    }

    /// Sends the request, and copies of it until one has a result. The caller sets the timeout.
    pub(crate) async fn run<F: Future<Output = Result<T, E>> + Send + 'static>(
        &mut self,
        send: impl Fn() -> F,
        received: impl Fn() -> Option<Received>,
    ) -> Result<T, E> {
        let store = self.store;
        let started = self.store.now();
        let slow_after = store.slow_after(self.method, self.bytes);
        let may_hedge = self.resend != ResendIf::Stalled && self.bytes <= MAX_BYTES;
        let hedge_at = slow_after.filter(|_| may_hedge).map(|delay| started + delay);
        let mut schedule = Schedule { slow_after, hedge_at, checks: 0, waiting_since: started, stalls: 0 };

        self.push(started, send());
        loop {
            let due = schedule.hedge_at.into_iter().chain(self.stalls_at(&schedule, received())).min();
            let finished = match due {
                Some(due) => store.env().timeout_at(due, self.copies.next()).await.flatten(),
                None => self.copies.next().await,
            };

            let now = store.now();
            match finished {
                Some((sent, Ok(response))) => {
                    // As if a copy that won had been sent on time. Otherwise a spent budget would raise the limit.
                    let waited = sent.saturating_sub(started).min(slow_after.unwrap_or_default());
                    let latency = waited + received().map_or(now, |it| it.first).saturating_sub(sent);
                    store.record_latency(self.method, self.bytes, latency);
                    return Ok(response);
                }
                // One copy of a write may have failed because of another.
                Some((_, Err(_))) if self.method == Method::Put && !self.copies.is_empty() => {}
                Some((_, Err(error))) => return Err(error),
                None if self.needs_copy(&mut schedule, received(), now) => self.push(now, send()),
                None => {}
            }
        }
    }

    fn push(&mut self, sent: Duration, copy: impl Future<Output = Result<T, E>> + Send + 'static) {
        self.copies.push(Box::pin(copy.map(move |result| (sent, result))));
    }

    fn sent_bytes(&self) -> usize {
        if self.method == Method::Put { self.bytes } else { 0 }
    }

    fn stalls_at(&self, schedule: &Schedule, received: Option<Received>) -> Option<Duration> {
        if self.resend == ResendIf::Slow || received.is_some_and(|it| it.bytes > MAX_BYTES as u64) {
            return None;
        }
        let since = schedule.waiting_since.max(received.map_or(Duration::ZERO, |it| it.last));
        let timeout = stall_timeout(self.sent_bytes(), schedule.stalls);
        Some(since + timeout.max(schedule.slow_after.unwrap_or_default()))
    }

    /// Advances the schedule, and returns whether to send a copy now.
    fn needs_copy(&mut self, schedule: &mut Schedule, received: Option<Received>, now: Duration) -> bool {
        if self.stalls_at(schedule, received).is_some_and(|at| now >= at) {
            self.record_stall(schedule.waiting_since);
            schedule.hedge_at = None;
            schedule.waiting_since = now;
            schedule.stalls += 1;
            return true;
        }
        // A response that has begun is limited by bandwidth, which a copy would only share.
        if schedule.hedge_at.take_if(|at| now >= *at).is_none() || received.is_some() {
            return false;
        }
        schedule.checks += 1;
        let next_delay = schedule.slow_after.filter(|_| schedule.checks < HEDGE_CHECKS);
        schedule.hedge_at = next_delay.map(|delay| now + delay * (1 << schedule.checks));
        let store = self.store;
        let may_use_reserve = schedule.checks > 1;
        let is_affordable = || {
            !store.throttle().is_throttling()
                && store.latencies(self.method, self.bytes, |latencies| latencies.try_spend(may_use_reserve))
        };
        let is_allowed =
            !store.hedging().is_off.load(Relaxed) && (self.resend == ResendIf::Slow || is_affordable());
        if is_allowed {
            store.stats().count_hedge(self.method);
        }
        is_allowed
    }

    fn record_stall(&mut self, since: Duration) {
        let store = self.store;
        count(&store.counters().retries);
        if self.method == Method::Put {
            store.record_timeout(Method::Put, since);
            store.record_failure(Method::Put, None);
            // A statement holds its connection and its row's lock until it is cancelled.
            if store.is_database() {
                self.copies.clear();
            }
        }
    }

    /// Lets the copies that have lost finish in the background, for [`Store::wait_for_copies`].
    pub(crate) fn finish_within(self, limit: Duration) {
        if self.copies.is_empty() {
            return;
        }
        let store = self.store.clone();
        let mut id = 0;
        store.hedging().losers.send_modify(|losers| {
            id = losers.next;
            losers.next += 1;
            losers.running.insert(id);
        });
        let losers = self.copies.count();
        tokio::spawn(async move {
            store.env().timeout(limit, losers).await;
            store.hedging().losers.send_modify(|losers| losers.running.retain(|other| *other != id));
        });
    }
}
