//! `UseWalStore`.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::model::WalSeq;
use crate::wal_store::{MAX_WAL_STORE_URL, WalStore};

impl Apply<'_> {
    /// The location never changes once the WAL may hold a record, so a successor seals the right one.
    pub(super) fn use_wal_store(&mut self, store: &WalStore) -> CommandResult {
        if store.url.len() > MAX_WAL_STORE_URL {
            return Err(Rejection::TooLarge("the URL of the WAL store".to_owned()));
        }
        let known = self.state.wal_store(self.by);
        if known == Some(store) {
            return Ok(Done::Redundant(Answer::Done));
        }
        let has_trimmed = self.state.live.get(&self.by).is_some_and(|progress| progress.trim > WalSeq(0));
        let has_streams = self.state.derived.open.get(&self.by).is_some_and(|open| !open.is_empty());
        if known.is_some() || has_trimmed || has_streams {
            return Err(Rejection::WalInUse(self.by));
        }
        self.state.wal_stores.insert(self.by, store.clone());
        Ok(Done::Applied(Answer::Done))
    }
}
