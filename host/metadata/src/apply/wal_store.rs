//! `UseWalStore`, `SeeWalServer`.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::model::{Session, StreamId, WalSeq};
use crate::wal_server::{Doubt, WalServer, WalServers};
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

    pub(super) fn see_wal_server(&mut self, session: Session, server: WalServer) -> CommandResult {
        let known = self.state.wal_servers(session);
        let seen = if session == self.by {
            WalServers { writer: Some(server), ..known }
        } else {
            let retired = self.state.retired(session).ok_or(Rejection::NotRetired(session))?;
            let is_new = !retired.recovered && known.writer != Some(server) && !known.has_failed_over();
            WalServers { reader: if is_new { Some(server) } else { known.reader }, ..known }
        };
        if seen == known {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.state.wal_servers.insert(session, seen);
        Ok(Done::Applied(Answer::Done))
    }

    /// Invalidates the offsets beyond a recovered stream's end, if its WAL was read from another server.
    pub(super) fn doubt_lost_tail(&mut self, session: Session, id: StreamId) {
        let servers = self.state.wal_servers(session);
        if servers.reader.is_none() || self.state.stream(id).is_none_or(|stream| stream.eof) {
            return;
        }
        self.state.start_lineage(id);
        self.state.rewind_followers(id);
        if servers.has_failed_over() {
            self.state.doubts.insert(id, Doubt { since_ms: self.at_ms });
        }
    }
}
