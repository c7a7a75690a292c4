//! Holds, which keep all data of a prefix. See `docs/design/lifecycle.md`.
//!
//! Their prefixes are those of quotas: canonical, and without a trailing slash.

use crate::digest::{EntryHash, Sums, hash};
use crate::model::Digest;
use crate::prefix_labels::prefixes_of;
use crate::state::State;
use serde::{Deserialize, Serialize};

/// Maximum number of held prefixes.
pub const MAX_HOLDS: usize = 10_000;

/// The record of a held prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// When it was placed, in Unix milliseconds by the proposer's clock.
    pub since_ms: u64,
}

/// A hold forbids the loss of a stream's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "{prefix} is on hold, so nothing below it can be deleted or trimmed until an admin releases the hold"
)]
pub struct Held {
    /// The prefix of the hold, with a trailing slash.
    pub prefix: String,
}

impl EntryHash<String> for Hold {
    fn hash_entry(&self, prefix: &String) -> Sums {
        Sums::fencing(hash("hold", &(prefix, self)))
    }
}

impl State {
    /// All holds, by prefix.
    pub fn holds(&self) -> impl Iterator<Item = (&str, Hold)> {
        self.holds.map().iter().map(|(prefix, hold)| (prefix.as_str(), *hold))
    }

    /// A value that changes whenever a hold is placed or released.
    pub fn holds_version(&self) -> Digest {
        self.holds.sums().digests().fencing
    }

    /// The hold with the longest prefix that covers a name, in any spelling.
    pub fn hold_of(&self, name: &str) -> Option<Held> {
        let holds = self.holds.map();
        if holds.is_empty() {
            return None;
        }

        let name = self.name_key(name);
        let prefix = prefixes_of(&name).rfind(|prefix| holds.contains_key(*prefix))?;
        Some(Held { prefix: format!("{prefix}/") })
    }
}
