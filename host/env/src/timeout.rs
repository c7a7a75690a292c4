//! Timeouts that start a timer only when they have to.
//!
//! Starting and cancelling a timer takes an allocation and the runtime's timer lock. Inside a [`SharedTimer`], a
//! pending timeout only reports its deadline on each poll. The shared timer restarts when it fires or a deadline
//! precedes it, so a busy connection starts one timer per timeout period, not several per request.

use crate::wake::Relay;
use crate::{BoxFuture, Clock};
use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::coop::{Unconstrained, unconstrained};

/// Unconstrained, because a busy future exhausts the task's cooperative budget and would starve its timer.
type Timer = Unconstrained<BoxFuture<'static, ()>>;

pin_project_lite::pin_project! {
    /// The future of [`Env::timeout`](crate::Env::timeout).
    pub(crate) struct Timeout<'a, F> {
        #[pin]
        future: F,
        clock: &'a dyn Clock,
        expiry: Expiry,
    }
}

impl<'a, F> Timeout<'a, F> {
    pub(crate) fn new(clock: &'a dyn Clock, limit: Duration, future: F) -> Self {
        Timeout { future, clock, expiry: Expiry::Unstarted { limit } }
    }

    pub(crate) fn at(clock: &'a dyn Clock, deadline: Duration, future: F) -> Self {
        Timeout { future, clock, expiry: Expiry::Shared { deadline } }
    }
}

impl<F: Future> Future for Timeout<'_, F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        match this.future.poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => this.expiry.poll(*this.clock, context).map(|()| None),
        }
    }
}

enum Expiry {
    Unstarted { limit: Duration },
    Shared { deadline: Duration },
    Dedicated(Timer),
}

impl Expiry {
    fn poll(&mut self, clock: &dyn Clock, context: &mut Context<'_>) -> Poll<()> {
        let scope = SCOPE.get().filter(|scope| scope.key == Scope::key(clock, context));
        let left = match (&mut *self, scope) {
            (Expiry::Dedicated(timer), _) => return Pin::new(timer).poll(context),
            (Expiry::Unstarted { limit }, Some(scope)) => {
                let deadline = clock.monotonic().saturating_add(*limit);
                *self = Expiry::Shared { deadline };
                return scope.wait(deadline);
            }
            (Expiry::Shared { deadline }, Some(scope)) => {
                return if *deadline <= scope.fired_at { Poll::Ready(()) } else { scope.wait(*deadline) };
            }
            (Expiry::Unstarted { limit }, None) => *limit,
            (Expiry::Shared { deadline }, None) => deadline.saturating_sub(clock.monotonic()),
        };
        *self = Expiry::Dedicated(unconstrained(clock.sleep(left)));
        self.poll(clock, context)
    }
}

thread_local! {
    static SCOPE: Cell<Option<Scope>> = const { Cell::new(None) };
}

/// The state of one poll of a [`SharedTimer`].
#[derive(Clone, Copy)]
struct Scope {
    key: (usize, usize),
    fired_at: Duration,
    /// The earliest deadline reported so far.
    earliest: Duration,
}

impl Scope {
    /// Identifies a clock and a waker. A timeout with another waker, as in a `FuturesUnordered`, is not polled when
    /// the shared timer fires and so needs its own.
    fn key(clock: &dyn Clock, context: &Context<'_>) -> (usize, usize) {
        (std::ptr::from_ref(clock).addr(), context.waker().data().addr())
    }

    fn wait(self, deadline: Duration) -> Poll<()> {
        SCOPE.set(Some(Scope { earliest: self.earliest.min(deadline), ..self }));
        Poll::Pending
    }
}

/// Restores the enclosing scope, also on panic.
struct ScopeGuard(Option<Scope>);

impl Drop for ScopeGuard {
    fn drop(&mut self) {
        SCOPE.set(self.0);
    }
}

pin_project_lite::pin_project! {
    /// The future of [`Env::with_shared_timer`](crate::Env::with_shared_timer).
    pub(crate) struct SharedTimer<'a, F> {
        #[pin]
        future: F,
        clock: &'a dyn Clock,
        timer: Option<(Duration, Relay<Timer>)>,
        fired_at: Duration,
    }
}

impl<'a, F> SharedTimer<'a, F> {
    pub(crate) fn new(clock: &'a dyn Clock, future: F) -> Self {
        SharedTimer { future, clock, timer: None, fired_at: Duration::ZERO }
    }
}

impl<F: Future> Future for SharedTimer<'_, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let clock = *this.clock;
        let key = Scope::key(clock, context);
        let scope = Scope { key, fired_at: *this.fired_at, earliest: Duration::MAX };
        let _guard = ScopeGuard(SCOPE.replace(Some(scope)));
        if let Poll::Ready(output) = this.future.poll(context) {
            return Poll::Ready(output);
        }
        let earliest = SCOPE.take().unwrap_or(scope).earliest;
        if earliest < this.timer.as_ref().map_or(Duration::MAX, |(deadline, _)| *deadline) {
            let timer = unconstrained(clock.sleep(earliest.saturating_sub(clock.monotonic())));
            *this.timer = Some((earliest, Relay::new(timer)));
        }
        if this.timer.take_if(|(_, timer)| Pin::new(timer).poll(context).is_ready()).is_some() {
            *this.fired_at = clock.monotonic();
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::World;
    use crate::{Env, count};
    use std::future::pending;
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    const SECOND: Duration = Duration::from_secs(1);

    struct CountingClock {
        inner: Arc<dyn Clock>,
        timers: AtomicU64,
    }

    impl Clock for CountingClock {
        fn wall_ms(&self) -> u64 {
            self.inner.wall_ms()
        }

        fn monotonic(&self) -> Duration {
            self.inner.monotonic()
        }

        fn boot(&self) -> Duration {
            self.inner.boot()
        }

        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            count(&self.timers);
            self.inner.sleep(duration)
        }
    }

    fn env() -> (Env, Arc<CountingClock>) {
        let env = World::new(1).env("n");
        let clock = Arc::new(CountingClock { inner: env.clock.clone(), timers: AtomicU64::new(0) });
        (Env { clock: clock.clone(), ..env }, clock)
    }

    /// Returns the time at which a timeout expired, in seconds.
    async fn expire(env: &Env, seconds: u32) -> u64 {
        assert_eq!(env.timeout(seconds * SECOND, pending::<()>()).await, None);
        env.clock.monotonic().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_ready_future_starts_no_timer() {
        let (env, clock) = env();
        assert_eq!(env.timeout(Duration::ZERO, async { 1 }).await, Some(1));
        assert_eq!(clock.timers.load(Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn consecutive_timeouts_start_one_timer_per_period() {
        let (env, clock) = env();
        let requests = async {
            for _ in 0..250 {
                assert!(env.timeout(100 * SECOND, clock.inner.sleep(SECOND)).await.is_some());
            }
        };
        assert!(env.with_shared_timer(env.timeout(Duration::MAX, requests)).await.is_some());
        assert_eq!(clock.timers.load(Relaxed), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn each_shared_timeout_expires_at_its_deadline() {
        let (env, clock) = env();
        let late_but_short = async {
            clock.inner.sleep(SECOND).await;
            (expire(&env, 0).await, expire(&env, 2).await)
        };
        let all = async { tokio::join!(expire(&env, 9), expire(&env, 5), late_but_short) };
        assert_eq!(env.with_shared_timer(all).await, (9, 5, (1, 3)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_deadline_expires_with_or_without_a_shared_timer() {
        let (env, _) = env();
        let expire_at = async |seconds: u32| {
            assert_eq!(env.timeout_at(seconds * SECOND, pending::<()>()).await, None);
            env.clock.monotonic().as_secs()
        };
        assert_eq!((expire_at(3).await, expire_at(1).await), (3, 3));
        let shared = async { (expire_at(2).await, expire_at(5).await, expire_at(4).await) };
        assert_eq!(env.with_shared_timer(shared).await, (3, 5, 5));
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_with_its_own_waker_expires() {
        let (env, _) = env();
        assert_eq!(env.with_shared_timer(Relay::new(expire(&env, 5))).await, 5);
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_keeps_deadline_outside_the_scope() {
        let (env, _) = env();
        let mut timeout = pin!(expire(&env, 5));
        assert_eq!(env.with_shared_timer(env.timeout(2 * SECOND, timeout.as_mut())).await, None);
        assert_eq!(timeout.await, 5);
    }
}
