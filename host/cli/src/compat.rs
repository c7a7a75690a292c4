//! Released names of items that were renamed, and the responses of earlier releases.

use crate::client::AdminClient;
use headwater_node_api::rehearsal::Rehearsal;
use std::time::Duration;

/// Alias of [`Response`](crate::client::Response).
pub use crate::client::Response as Answer;

impl AdminClient {
    /// Alias of [`AdminClient::timeout`].
    pub fn patience(self, timeout: Duration) -> AdminClient {
        self.timeout(timeout)
    }
}

/// Earlier releases have no steps. They pass a sample that they have cut short, and say so only in this text.
pub(crate) fn was_cut_short(rehearsal: &Rehearsal) -> bool {
    rehearsal.gaps.iter().any(|gap| gap.starts_with("time ran out"))
}
