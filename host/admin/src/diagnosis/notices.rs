//! The findings that other parts of a node report, because the diagnosis cannot observe them.

use super::text::{error, roughly, warning};
use headwater_node_peer::Finding;
use parking_lot::Mutex;
use std::time::Duration;

/// How long a lost object is reported.
const LOSS_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Collects what a node has found out about its store and its settings, for `headwater doctor`.
#[derive(Default)]
pub struct Notices {
    latest_loss: Mutex<Option<Loss>>,
    /// The key of a lost object that is not repaired yet.
    unrepaired: Mutex<Option<String>>,
    secondary_secret_flaw: Mutex<Option<&'static str>>,
    temporary_data: Mutex<Option<Notice>>,
    nested_store: Mutex<Option<Notice>>,
}

/// Describes a problem with the location of the data directory.
#[derive(Clone, Debug)]
pub struct Notice {
    /// Where it is, and why.
    pub message: String,
    /// What the operator can do.
    pub remedy: String,
}

struct Loss {
    key: String,
    /// The monotonic time at which the diagnosis first saw it.
    seen_at: Option<Duration>,
}

impl Notices {
    /// Reports that a metadata object in the store was missing or corrupt, and that this node repairs it from its own copy.
    pub fn object_lost(&self, key: &str) {
        *self.latest_loss.lock() = Some(Loss { key: key.to_owned(), seen_at: None });
    }

    /// Reports the metadata object that keeps the store from being restored, or that none does.
    pub fn set_unrepaired(&self, key: Option<String>) {
        *self.unrepaired.lock() = key;
    }

    /// Reports why the secondary cluster secret can be guessed, such as "is shorter than 32 characters".
    pub fn set_secondary_secret_flaw(&self, flaw: Option<&'static str>) {
        *self.secondary_secret_flaw.lock() = flaw;
    }

    /// Reports that the data directory has fallen back to a temporary one, or that it has not.
    pub fn set_temporary_data(&self, fallback: Option<Notice>) {
        *self.temporary_data.lock() = fallback;
    }

    /// Reports that a store has files in the data directory, or that none has.
    pub fn set_nested_store(&self, overlap: Option<Notice>) {
        *self.nested_store.lock() = overlap;
    }

    /// Dates a new loss, and forgets an old one.
    pub(super) fn sample(&self, now: Duration) {
        let mut latest = self.latest_loss.lock();
        if let Some(loss) = &mut *latest
            && now >= *loss.seen_at.get_or_insert(now) + LOSS_LIFETIME
        {
            *latest = None;
        }
    }

    pub(super) fn findings(&self, now: Duration) -> Vec<Finding> {
        self.sample(now);
        let loss = self.unrepaired_finding().or_else(|| self.loss_finding(now));
        let findings = [loss, self.secret_finding(), self.data_finding(), self.nesting_finding()];
        findings.into_iter().flatten().collect()
    }

    fn nesting_finding(&self) -> Option<Finding> {
        let Notice { message, remedy } = self.nested_store.lock().clone()?;
        Some(error("store_in_data_directory", message, remedy))
    }

    fn data_finding(&self) -> Option<Finding> {
        let Notice { message, remedy } = self.temporary_data.lock().clone()?;
        Some(warning("data_directory_temporary", message, remedy))
    }

    fn unrepaired_finding(&self) -> Option<Finding> {
        let key = self.unrepaired.lock().clone()?;
        let message = format!(
            "the metadata object {key} is missing or corrupt, and not repaired yet. Until it is, the cluster cannot \
             be restored from the store"
        );
        let remedy = "keep the nodes running, and keep their data directories. The log says why the repair fails, \
                      and the leader tries again every 3 minutes";
        Some(error("archive_damaged", message, remedy))
    }

    fn loss_finding(&self, now: Duration) -> Option<Finding> {
        let latest = self.latest_loss.lock();
        let loss = latest.as_ref()?;
        let age = roughly(now.saturating_sub(loss.seen_at.unwrap_or(now)));
        let message = format!(
            "something deletes or corrupts objects in the store: {age} ago, the metadata object {} was missing or \
             corrupt. The node repairs such a loss from its own copy, but only while it runs",
            loss.key
        );
        let remedy = "remove any lifecycle rule or cleanup job below the store's prefix, check the store's disks, and \
                      run `headwater verify` to look for lost stream data. This clears after a day";
        Some(warning("store_loses_objects", message, remedy))
    }

    fn secret_finding(&self) -> Option<Finding> {
        let flaw = (*self.secondary_secret_flaw.lock())?;
        let remedy = "finish the rotation: once every node has the new secret as its primary one, restart each without \
                      the secondary";
        Some(warning("secret_weak", format!("the secondary cluster secret {flaw}"), remedy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn the_latest_loss_is_reported_for_a_day() {
        let notices = Notices::default();
        assert_eq!(notices.findings(HOUR), []);
        notices.object_lost("cluster");
        notices.sample(HOUR);
        notices.object_lost("generations/3");
        notices.sample(10 * HOUR);

        let [found] = <[Finding; 1]>::try_from(notices.findings(33 * HOUR)).unwrap();
        assert_eq!((found.code.as_str(), found.is_error), ("store_loses_objects", false));
        assert!(found.message.contains("23 hours ago, the metadata object generations/3 "), "{found:?}");
        assert_eq!(notices.findings(34 * HOUR), []);
    }

    #[test]
    fn a_weak_secondary_secret_is_a_lasting_warning() {
        let notices = Notices::default();
        notices.set_secondary_secret_flaw(Some("is short"));

        let [found] = <[Finding; 1]>::try_from(notices.findings(100 * HOUR)).unwrap();
        assert_eq!((found.code.as_str(), found.is_error), ("secret_weak", false));
        assert_eq!(found.message, "the secondary cluster secret is short");
    }
}
