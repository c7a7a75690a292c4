//! The credential of an authorized request, and what the request has cost it.

use headwater_node_auth::{Authenticator, Grant};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The credential of a request in progress.
pub(crate) struct Credential {
    pub grant: Arc<Grant>,
    /// Whether this node counts the bytes of the request and its response.
    pub is_metered: bool,
    /// Bytes that were counted before the response began.
    scanned: AtomicU64,
}

impl Credential {
    pub(crate) fn new(grant: Arc<Grant>, is_metered: bool) -> Credential {
        Credential { grant, is_metered, scanned: AtomicU64::new(0) }
    }

    /// Counts bytes of the request's body.
    pub(crate) fn charge_upload(&self, auth: &Authenticator, bytes: usize) {
        if self.is_metered {
            auth.charge(&self.grant, bytes);
        }
    }

    /// Counts bytes that this node is about to scan, also for a forwarded request, whose sender cannot see them.
    ///
    /// Fails with the time to wait if other requests have used up the rate. The request's own debt does not stop it,
    /// or it could never finish.
    pub(crate) fn charge_scan(&self, auth: &Authenticator, bytes: u64) -> Result<(), Duration> {
        let debt = auth.charge(&self.grant, 0);
        if debt > self.own_debt() {
            return Err(debt);
        }
        auth.charge(&self.grant, bytes as usize);
        self.scanned.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// Counts the `bytes` of the response that follow `sent`, unless the scan has paid for them. Returns how long to
    /// pause before sending more.
    pub(crate) fn charge_response(&self, auth: &Authenticator, sent: u64, bytes: usize) -> Duration {
        if !self.is_metered {
            return Duration::ZERO;
        }
        let paid = self.scanned.load(Relaxed).saturating_sub(sent);
        auth.charge(&self.grant, bytes.saturating_sub(paid as usize)).saturating_sub(self.own_debt())
    }

    /// Leaves the counting of the response to the result, if the credential has a byte rate.
    pub(crate) fn take_meter(&mut self) -> Option<Credential> {
        self.grant.time_for(0)?;
        self.is_metered = false;
        Some(Credential {
            grant: self.grant.clone(),
            is_metered: true,
            scanned: self.scanned.load(Relaxed).into(),
        })
    }

    fn own_debt(&self) -> Duration {
        self.grant.time_for(self.scanned.load(Relaxed)).unwrap_or_default()
    }
}
