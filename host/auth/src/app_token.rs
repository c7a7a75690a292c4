//! App tokens: credentials for all streams that are part of a node's configuration, and are stored nowhere. Pure.

use crate::cache::is_equal;
use headwater_node_metadata::{Digest, sha256};

/// One accepted value.
#[derive(Clone, Copy)]
pub struct AppToken(Digest);

impl AppToken {
    /// Keeps only a hash of the text.
    pub fn new(text: &str) -> AppToken {
        AppToken(sha256(text.as_bytes()))
    }

    /// The one of `accepted` that has this text.
    pub(crate) fn find(accepted: &[AppToken], text: &str) -> Option<AppToken> {
        if accepted.is_empty() {
            return None;
        }
        let presented = AppToken::new(text);
        accepted.iter().copied().find(|token| is_equal(token.hash(), presented.hash()))
    }

    pub(crate) fn hash(&self) -> &[u8] {
        &self.0.0
    }
}

impl std::fmt::Debug for AppToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AppToken").finish_non_exhaustive()
    }
}
