//! The location of a session's WAL, if that is not the shared store.

use crate::digest::{EntryHash, Sums, hash};
use crate::model::{Session, StreamId};
use crate::state::State;
use crate::wal_server::WalServer;
use serde::{Deserialize, Serialize};

/// Maximum length of a WAL store's URL.
pub const MAX_WAL_STORE_URL: usize = 2048;

/// A separate store for WALs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalStore {
    /// The random id that the store holds. It identifies the store, which may have many addresses.
    pub id: u128,
    /// The address that the session used, without credentials.
    pub url: String,
}

impl EntryHash<Session> for WalStore {
    fn hash_entry(&self, session: &Session) -> Sums {
        Sums::fencing(hash("wal store", &(session, self)))
    }
}

impl State {
    /// Where a session's WAL is. `None` means the shared store. Known until the session is pruned.
    pub fn wal_store(&self, session: Session) -> Option<&WalStore> {
        self.wal_stores.get(&session)
    }

    /// The last database server on which a session found its whole WAL.
    pub fn wal_server(&self, session: Session) -> Option<WalServer> {
        self.wal_servers(session).writer
    }

    /// The streams that may have lost appends in a failover of the database at `since_ms` or later.
    pub fn doubtful(&self, since_ms: u64) -> impl Iterator<Item = StreamId> {
        let recent = self.doubts.map().iter().filter(move |(_, doubt)| doubt.since_ms >= since_ms);
        recent.map(|(id, _)| *id).filter(|id| self.stream(*id).is_some_and(|stream| !stream.deleted))
    }

    /// All live and retired sessions that have a separate WAL store.
    pub fn wal_stores(&self) -> impl Iterator<Item = (Session, &WalStore)> {
        self.wal_stores.map().iter().map(|(session, store)| (*session, store))
    }
}
