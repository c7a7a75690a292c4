//! Keeps a crash loop from displacing a process that works.

use crate::Settings;
use crate::credentials::Grant;
use headwater_node_restore::starts::Starts;
use std::time::Duration;

/// One failure can be any kill, after which the next start should not wait.
const MIN_FAILURES: usize = 2;
const FIRST_DELAY: Duration = Duration::from_secs(120);
const MAX_DOUBLINGS: usize = 5;
/// The settings that can differ between the containers of one deployment.
const LOCAL_SETTINGS: [&str; 7] =
    ["admin", "advertise", "advertise_named", "advertise_peer", "data", "listen", "peer"];

/// Why a start waits, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    /// The starts with the same settings that have failed.
    pub failures: usize,
    /// The rest of the delay.
    pub remaining: Duration,
}

impl Hold {
    /// The hold for a start with this [`fingerprint`].
    pub(super) fn find(starts: &Starts, fingerprint: &str, now_ms: u64) -> Option<Hold> {
        let failures = starts.failures(fingerprint);
        let elapsed = Duration::from_millis(now_ms.saturating_sub(failures.first()?.time_ms));
        Hold::after(failures.len(), elapsed)
    }

    fn after(failures: usize, elapsed: Duration) -> Option<Hold> {
        let doublings = failures.checked_sub(MIN_FAILURES)?.min(MAX_DOUBLINGS);
        let remaining = (FIRST_DELAY * (1_u32 << doublings)).checked_sub(elapsed)?;
        Some(Hold { failures, remaining })
    }
}

/// A text that differs for a corrected deployment. It includes the secrets, so only its hash may be stored.
pub(super) fn fingerprint(settings: &Settings, grants: &[Grant]) -> String {
    let mut values = serde_json::to_value(settings).unwrap_or_default();
    for key in LOCAL_SETTINGS {
        values[key] = serde_json::Value::Null;
    }
    let secrets = Vec::from_iter(grants.iter().map(|grant| &grant.text));
    serde_json::json!([env!("CARGO_PKG_VERSION"), values, secrets]).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_from_the_second_failure() {
        // The failures, the minutes since the last one, and the minutes that remain.
        for (failures, elapsed, expected) in [
            (1, 0, None),
            (2, 0, Some(2)),
            (2, 3, None),
            (3, 1, Some(3)),
            (7, 0, Some(64)),
            (99, 0, Some(64)),
        ] {
            let hold = Hold::after(failures, Duration::from_secs(60 * elapsed));
            assert_eq!(hold.map(|hold| hold.remaining.as_secs() / 60), expected, "{failures} failures");
        }
    }
}
