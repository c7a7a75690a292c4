//! Rate limits, by the generic cell rate algorithm. Each node counts on its own.
//!
//! Bytes are counted as they pass, because the size of a body may be unknown. A holder can therefore go into
//! debt, and its requests are rejected until the debt is paid, except for renewals and closes without data.

use crate::grant::Holder;
use headwater_node_metadata::access::RateLimits;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

/// An idle holder may use this much of its rate at once.
const BURST: Duration = Duration::from_secs(1);

/// The usage of one holder.
pub(crate) struct Limiter {
    limits: RateLimits,
    paid: Mutex<Paid>,
}

/// The monotonic times at which past usage is paid for.
#[derive(Default)]
struct Paid {
    requests: Duration,
    bytes: Duration,
}

impl Limiter {
    /// Counts a request, or returns how long it has to wait.
    pub(crate) fn admit(&self, now: Duration) -> Result<(), Duration> {
        self.count_request(now, true)
    }

    /// Like [`Limiter::admit`], whatever the debt of bytes.
    pub(crate) fn admit_despite_debt(&self, now: Duration) -> Result<(), Duration> {
        self.count_request(now, false)
    }

    fn count_request(&self, now: Duration, waits_for_bytes: bool) -> Result<(), Duration> {
        let mut paid = self.paid.lock();
        let requests =
            paid.requests.max(now) + self.limits.requests.map_or(Duration::ZERO, |rate| cost(1, rate));
        let due = if waits_for_bytes { requests.max(paid.bytes) } else { requests };
        let wait = due.saturating_sub(now + BURST);
        if !wait.is_zero() {
            return Err(wait);
        }
        paid.requests = requests;
        Ok(())
    }

    /// Counts bytes. Returns how long to pause before transferring more.
    pub(crate) fn charge(&self, bytes: usize, now: Duration) -> Duration {
        let Some(rate) = self.limits.bytes else { return Duration::ZERO };
        let mut paid = self.paid.lock();
        paid.bytes = paid.bytes.max(now).saturating_add(cost(bytes as u64, rate));
        paid.bytes.saturating_sub(now + BURST)
    }

    pub(crate) fn time_for(&self, bytes: u64) -> Option<Duration> {
        self.limits.bytes.map(|rate| cost(bytes, rate))
    }
}

fn cost(units: u64, rate: NonZeroU64) -> Duration {
    Duration::from_nanos(units.saturating_mul(1_000_000_000) / rate)
}

/// The limiters of a node. All credentials of a holder share one.
#[derive(Default)]
pub(crate) struct Limiters(Mutex<BTreeMap<Holder, Arc<Limiter>>>);

impl Limiters {
    pub(crate) fn get(&self, holder: Holder, limits: RateLimits) -> Option<Arc<Limiter>> {
        let new = || Arc::new(Limiter { limits, paid: Mutex::default() });
        (limits != RateLimits::default()).then(|| self.0.lock().entry(holder).or_insert_with(new).clone())
    }

    /// Drops those that are unused and have no debt.
    pub(crate) fn prune(&self, now: Duration) {
        self.0.lock().retain(|_, limiter| {
            Arc::strong_count(limiter) > 1 || {
                let paid = limiter.paid.lock();
                paid.requests.max(paid.bytes) > now
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn limiter(limiters: &Limiters, requests: u64, bytes: u64) -> Arc<Limiter> {
        let limits = RateLimits { requests: NonZeroU64::new(requests), bytes: NonZeroU64::new(bytes) };
        limiters.get(Holder::Subject(1), limits).unwrap()
    }

    #[test]
    fn a_burst_is_one_second_of_requests() {
        for rate in [1, 3, 1000] {
            let limiter = limiter(&Limiters::default(), rate, 0);
            for now in [SECOND, 2 * SECOND, 60 * SECOND] {
                assert_eq!((0..2000).filter(|_| limiter.admit(now).is_ok()).count() as u64, rate);
            }
        }
    }

    #[test]
    fn rate_debt_outlives_its_credential() {
        let limiters = Limiters::default();
        assert_eq!(limiter(&limiters, 0, 100).charge(500, SECOND), 4 * SECOND);
        limiters.prune(2 * SECOND);
        assert_eq!(limiter(&limiters, 0, 100).admit(2 * SECOND), Err(3 * SECOND));
        assert_eq!(limiter(&limiters, 0, 100).admit(5 * SECOND), Ok(()));
        limiters.prune(6 * SECOND);
        assert!(limiters.0.lock().is_empty());
    }
}
