//! Rate limits, by the generic cell rate algorithm. Each node counts on its own.
//!
//! Bytes are counted as they pass, because the size of a body may be unknown. A limiter can therefore go into
//! debt, and refuses requests until the debt is paid.

use parking_lot::Mutex;
use std::num::NonZeroU64;
use std::time::Duration;

/// After a pause, this much of a rate may be used at once.
const BURST: Duration = Duration::from_secs(1);

/// Limits requests and bytes per second. All times are monotonic.
#[derive(Default)]
pub struct Limiter(Mutex<Rates>);

#[derive(Default)]
struct Rates {
    requests: Rate,
    bytes: Rate,
}

#[derive(Default)]
struct Rate {
    per_second: Option<NonZeroU64>,
    /// The time at which past usage is paid for.
    paid: Duration,
}

impl Rate {
    /// A change forgives the debt, which at a very low rate could outlast every raise.
    fn set(&mut self, per_second: Option<NonZeroU64>) {
        if self.per_second != per_second {
            *self = Rate { per_second, paid: Duration::ZERO };
        }
    }

    fn cost(&self, units: u64) -> Duration {
        let at_rate = |rate: NonZeroU64| Duration::from_nanos(units.saturating_mul(1_000_000_000) / rate);
        self.per_second.map_or(Duration::ZERO, at_rate)
    }

    fn paid_after(&self, units: u64, now: Duration) -> Duration {
        self.paid.max(now).saturating_add(self.cost(units))
    }

    fn refund(&mut self, units: u64) {
        self.paid = self.paid.saturating_sub(self.cost(units));
    }
}

impl Limiter {
    /// Sets the limits per second. `None` is unlimited, as a new limiter is.
    pub fn set_rates(&self, requests: Option<NonZeroU64>, bytes: Option<NonZeroU64>) {
        let mut rates = self.0.lock();
        rates.requests.set(requests);
        rates.bytes.set(bytes);
    }

    /// Counts a request, or returns how long it has to wait.
    pub fn admit(&self, now: Duration) -> Result<(), Duration> {
        self.count_request(now, true)
    }

    /// Like [`Limiter::admit`], whatever the debt of bytes.
    pub fn admit_despite_debt(&self, now: Duration) -> Result<(), Duration> {
        self.count_request(now, false)
    }

    fn count_request(&self, now: Duration, waits_for_bytes: bool) -> Result<(), Duration> {
        let mut rates = self.0.lock();
        let requests = rates.requests.paid_after(1, now);
        let due = if waits_for_bytes { requests.max(rates.bytes.paid) } else { requests };
        let wait = due.saturating_sub(now + BURST);
        if !wait.is_zero() {
            return Err(wait);
        }

        rates.requests.paid = requests;
        Ok(())
    }

    /// Counts bytes. Returns how long to pause before transferring more.
    pub fn charge(&self, bytes: u64, now: Duration) -> Duration {
        let mut rates = self.0.lock();
        rates.bytes.paid = rates.bytes.paid_after(bytes, now);
        rates.bytes.paid.saturating_sub(now + BURST)
    }

    /// Takes back a request that was admitted, and the bytes that it was charged.
    pub fn refund(&self, bytes: u64) {
        let mut rates = self.0.lock();
        rates.requests.refund(1);
        rates.bytes.refund(bytes);
    }

    /// The time in which the byte rate pays for `bytes`. Zero without one.
    pub fn time_for(&self, bytes: u64) -> Duration {
        self.0.lock().bytes.cost(bytes)
    }

    /// Whether all past usage is paid for, so that a new limiter could take the place of this one.
    pub fn is_settled(&self, now: Duration) -> bool {
        let rates = self.0.lock();
        rates.requests.paid.max(rates.bytes.paid) <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_burst_is_one_second_of_requests() {
        for rate in [1, 3, 1000] {
            let limiter = Limiter::default();
            limiter.set_rates(NonZeroU64::new(rate), None);
            for now in [SECOND, 2 * SECOND, 60 * SECOND] {
                assert_eq!((0..2000).filter(|_| limiter.admit(now).is_ok()).count() as u64, rate);
            }
        }
    }
}
