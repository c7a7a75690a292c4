//! The rate limits of credentials.

use crate::grant::Holder;
use headwater_node_env::rate::Limiter;
use headwater_node_metadata::access::RateLimits;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The limiters of a node. All credentials of a holder share one.
#[derive(Default)]
pub(crate) struct Limiters(Mutex<BTreeMap<Holder, Arc<Limiter>>>);

impl Limiters {
    pub(crate) fn get(&self, holder: Holder, limits: RateLimits) -> Option<Arc<Limiter>> {
        let new = || {
            let limiter = Limiter::default();
            limiter.set_rates(limits.requests, limits.bytes);
            Arc::new(limiter)
        };
        (limits != RateLimits::default()).then(|| self.0.lock().entry(holder).or_insert_with(new).clone())
    }

    /// Drops those that are unused and have no debt.
    pub(crate) fn prune(&self, now: Duration) {
        self.0.lock().retain(|_, limiter| Arc::strong_count(limiter) > 1 || !limiter.is_settled(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::num::NonZeroU64;

    const SECOND: Duration = Duration::from_secs(1);

    fn limiter(limiters: &Limiters) -> Arc<Limiter> {
        let limits = RateLimits { requests: None, bytes: NonZeroU64::new(100) };
        limiters.get(Holder::Subject(1), limits).unwrap()
    }

    #[test]
    fn rate_debt_outlives_its_credential() {
        let limiters = Limiters::default();
        assert_eq!(limiter(&limiters).charge(500, SECOND), 4 * SECOND);
        limiters.prune(2 * SECOND);
        assert_eq!(limiter(&limiters).admit(2 * SECOND), Err(3 * SECOND));
        assert_eq!(limiter(&limiters).admit(5 * SECOND), Ok(()));
        limiters.prune(6 * SECOND);
        assert!(limiters.0.lock().is_empty());
    }
}
