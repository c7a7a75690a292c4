//! What the database warns of or prevents, without failing a client's request. For the log and for diagnosis.

use headwater_node_env::Env;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio_postgres::error::{DbError, Severity, SqlState};

/// A warning is reported for this long after it last occurred.
const EXPIRY: Duration = Duration::from_secs(600);
const MAX_WARNINGS: usize = 8;
const MAX_CHARS: usize = 500;

pub(super) struct Warnings {
    env: Env,
    /// When each last occurred.
    recent: Mutex<BTreeMap<String, Duration>>,
}

impl Warnings {
    pub(super) fn new(env: Env) -> Warnings {
        Warnings { env, recent: Mutex::default() }
    }

    /// Logs a warning unless it is a recent one.
    pub(super) fn add(&self, message: &str) {
        let message = String::from_iter(message.chars().take(MAX_CHARS)).replace(char::is_control, " ");
        let now = self.env.clock.monotonic();
        let mut recent = self.recent.lock();
        recent.retain(|_, last| now < *last + EXPIRY);
        if !recent.contains_key(&message) {
            if recent.len() == MAX_WARNINGS {
                return;
            }
            tracing::warn!("PostgreSQL: {message}");
        }
        recent.insert(message, now);
    }

    /// Adds a notice of the server, if it is a warning that needs attention.
    pub(super) fn add_notice(&self, notice: &DbError) {
        // Another node is vacuuming, or the server is shutting down, which requests report by themselves.
        let is_routine =
            *notice.code() == SqlState::LOCK_NOT_AVAILABLE || notice.code().code().starts_with("57");
        if notice.parsed_severity() == Some(Severity::Warning) && !is_routine {
            self.add(notice.message());
        }
    }

    pub(super) fn recent(&self) -> Vec<String> {
        let now = self.env.clock.monotonic();
        let recent = self.recent.lock();
        recent.iter().filter(|(_, last)| now < **last + EXPIRY).map(|(message, _)| message.clone()).collect()
    }
}
