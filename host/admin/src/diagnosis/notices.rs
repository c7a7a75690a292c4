//! The findings that other parts of a node report, because the diagnosis cannot observe them.

use super::text::{error, roughly, warning};
use headwater_node_peer::Finding;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a lost object is reported.
const LOSS_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Collects what a node has found out about its store and its settings, for `headwater doctor`.
#[derive(Default)]
pub struct Notices {
    latest_loss: Mutex<Option<Loss>>,
    /// The key of a lost object that is not repaired yet.
    unrepaired: Mutex<Option<String>>,
    /// The name of each secret, and what is wrong with it.
    weak_secrets: Mutex<BTreeSet<(&'static str, &'static str)>>,
    temporary_data: Mutex<Option<TemporaryData>>,
    open_listener: Mutex<Option<SocketAddr>>,
}

/// Describes a data directory that has fallen back to a temporary one.
#[derive(Clone, Debug)]
pub struct TemporaryData {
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

    /// Reports a secret that can be guessed. `name` and `reason` form a sentence, such as "the admin token" and "is
    /// shorter than 32 characters".
    pub fn weak_secret(&self, name: &'static str, reason: &'static str) {
        self.weak_secrets.lock().insert((name, reason));
    }

    /// Reports that the data directory has fallen back to a temporary one, or that it has not.
    pub fn set_temporary_data(&self, fallback: Option<TemporaryData>) {
        *self.temporary_data.lock() = fallback;
    }

    /// Reports that the client listener is beyond loopback and requires no credentials.
    pub fn open_listener(&self, address: SocketAddr) {
        *self.open_listener.lock() = Some(address);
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
        [loss, self.listener_finding(), self.secrets_finding(), self.data_finding()]
            .into_iter()
            .flatten()
            .collect()
    }

    fn listener_finding(&self) -> Option<Finding> {
        let address = (*self.open_listener.lock())?;
        let message = format!(
            "the client listener {address} is not on loopback and has no authentication: anyone who reaches it can \
             read, write and delete every stream"
        );
        let remedy = "give the clients tokens, and restart with --auth required, unless only a trusted network or a \
                      proxy that authenticates can reach the listener";
        Some(warning("auth_disabled", message, remedy))
    }

    fn data_finding(&self) -> Option<Finding> {
        let TemporaryData { message, remedy } = self.temporary_data.lock().clone()?;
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

    /// One finding for all secrets, because those with the same code are taken to be from different nodes.
    fn secrets_finding(&self) -> Option<Finding> {
        let secrets = self.weak_secrets.lock();
        if secrets.is_empty() {
            return None;
        }
        let weaknesses: Vec<_> = secrets.iter().map(|(name, reason)| format!("{name} {reason}")).collect();
        let remedy = "run `openssl rand -hex 32` in a shell, use its output instead, and restart the node. To \
                      change the cluster secret, rotate it with --secondary-secret-file";
        Some(warning("secret_weak", weaknesses.join("; "), remedy))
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
    fn weak_secrets_are_one_lasting_warning() {
        let notices = Notices::default();
        notices.weak_secret("the cluster secret", "is a placeholder");
        notices.weak_secret("the admin token", "is short");
        notices.weak_secret("the admin token", "is short");

        let [found] = <[Finding; 1]>::try_from(notices.findings(100 * HOUR)).unwrap();
        assert_eq!((found.code.as_str(), found.is_error), ("secret_weak", false));
        assert_eq!(found.message, "the admin token is short; the cluster secret is a placeholder");
    }
}
