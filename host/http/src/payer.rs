//! The rates that a request counts against: that of its credential, and those of the quotas that cover it.

use headwater_node_auth::Grant;
use headwater_node_env::Clock;
use headwater_node_env::rate::Limiter;
use headwater_node_stream::quota::Accounts;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Who pays for the bytes of a request in progress.
#[derive(Default)]
pub(crate) struct Payer {
    token: Option<Arc<Limiter>>,
    /// Empty until the request is admitted.
    pub accounts: Accounts,
    /// The client's node counts the request and its bodies.
    is_forwarded: bool,
    has_paced_response: bool,
    /// Bytes that were counted before the response began.
    scanned: AtomicU64,
}

impl Clone for Payer {
    fn clone(&self) -> Payer {
        Payer {
            token: self.token.clone(),
            accounts: self.accounts.clone(),
            is_forwarded: self.is_forwarded,
            has_paced_response: self.has_paced_response,
            scanned: self.scanned.load(Relaxed).into(),
        }
    }
}

impl Payer {
    pub(crate) fn new(is_forwarded: bool) -> Payer {
        Payer { is_forwarded, ..Payer::default() }
    }

    pub(crate) fn set_grant(&mut self, grant: &Grant) {
        self.token = grant.limiter();
    }

    /// The accounts in which this node meters the request.
    pub(crate) fn billed(&self) -> Option<&Accounts> {
        (!self.is_forwarded && !self.accounts.is_empty()).then_some(&self.accounts)
    }

    /// Counts bytes of the request's body, whatever becomes of the request.
    pub(crate) fn charge_upload(&self, clock: &dyn Clock, bytes: usize) {
        if self.is_forwarded || !self.has_limiter() {
            return;
        }

        for limiter in self.limiters() {
            limiter.charge(bytes as u64, clock.monotonic());
        }
    }

    /// Counts bytes that this node is about to scan, also for a forwarded request, whose sender cannot see them.
    ///
    /// Fails with the time to wait if other requests have used up a rate. The request's own debt does not stop it,
    /// or it could never finish.
    pub(crate) fn charge_scan(&self, clock: &dyn Clock, bytes: u64) -> Result<(), Duration> {
        let now = clock.monotonic();
        if let Some(debt) = self.limiters().filter_map(|limiter| self.blocking_debt(limiter, now)).max() {
            return Err(debt);
        }

        for limiter in self.limiters() {
            limiter.charge(bytes, now);
        }
        self.scanned.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// The prefix whose rate stops a scan, unless only the credential's does.
    pub(crate) fn indebted_prefix(&self, clock: &dyn Clock) -> Option<&str> {
        let is_indebted = |limiter: &Limiter| self.blocking_debt(limiter, clock.monotonic()).is_some();
        self.accounts.limiters().find(|(_, limiter)| is_indebted(limiter)).map(|(prefix, _)| prefix)
    }

    /// Counts the `bytes` of the response that follow `sent`, unless the scan has paid for them. Returns how long to
    /// pause before sending more.
    pub(crate) fn charge_response(&self, clock: &dyn Clock, sent: u64, bytes: usize) -> Duration {
        let paid = self.scanned.load(Relaxed).saturating_sub(sent);
        let unpaid = (bytes as u64).saturating_sub(paid);
        let now = clock.monotonic();
        let pause = |limiter: &Limiter| limiter.charge(unpaid, now).saturating_sub(self.own_debt(limiter));
        self.limiters().map(pause).max().unwrap_or_default()
    }

    /// Leaves the counting of the response to the result. `None` if that is done already, or no rate could apply.
    pub(crate) fn take_for_response(&mut self) -> Option<Payer> {
        if !self.has_limiter() || self.has_paced_response {
            return None;
        }

        self.has_paced_response = true;
        Some(self.clone())
    }

    fn has_limiter(&self) -> bool {
        self.token.is_some() || !self.accounts.is_empty()
    }

    fn limiters(&self) -> impl Iterator<Item = &Limiter> {
        self.token.as_deref().into_iter().chain(self.accounts.limiters().map(|(_, limiter)| limiter))
    }

    fn blocking_debt(&self, limiter: &Limiter, now: Duration) -> Option<Duration> {
        Some(limiter.charge(0, now)).filter(|debt| *debt > self.own_debt(limiter))
    }

    fn own_debt(&self, limiter: &Limiter) -> Duration {
        limiter.time_for(self.scanned.load(Relaxed))
    }
}
