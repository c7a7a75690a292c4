//! The database server that holds a session's WAL. See `docs/design/storage.md`.
//!
//! A server that has taken over from another may lack the end of a WAL, and nothing in the WAL shows that. So if a
//! session is recovered from another server than it wrote to, its streams get a new offset lineage.

use crate::digest::{EntryHash, Sums, hash};
use crate::model::{Session, StreamId};
use crate::state::State;
use serde::{Deserialize, Serialize};

/// One run of a database server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WalServer {
    /// When it started, in Unix microseconds.
    pub started: i64,
    /// Its timeline, which a promotion changes. `None` if the server does not tell.
    pub timeline: Option<u32>,
}

impl WalServer {
    /// The server with this start time and timeline.
    pub fn new(started: i64, timeline: Option<u32>) -> WalServer {
        WalServer { started, timeline }
    }
}

/// The servers on which a session's WAL was seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WalServers {
    /// The last one on which the session found its whole WAL.
    pub writer: Option<WalServer>,
    /// A different one, from which a successor has read it.
    pub reader: Option<WalServer>,
}

impl WalServers {
    /// Whether the reader's server was promoted, and not just restarted.
    pub(crate) fn has_failed_over(self) -> bool {
        let timeline = |server: Option<WalServer>| server?.timeline;
        timeline(self.writer).zip(timeline(self.reader)).is_some_and(|(writer, reader)| writer != reader)
    }
}

/// A stream may have lost its last appends in a failover of the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Doubt {
    pub since_ms: u64,
}

impl EntryHash<Session> for WalServers {
    fn hash_entry(&self, session: &Session) -> Sums {
        Sums::fencing(hash("wal servers", &(session, self)))
    }
}

impl EntryHash<StreamId> for Doubt {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums::fencing(hash("doubt", &(stream, self)))
    }
}

impl State {
    /// Whether the cluster may have gone on after this state, which was read from the archive on `server`.
    pub fn may_be_outdated_on(&self, server: WalServer) -> bool {
        // A snapshot that is started without a promotion looks like a restart. Only that of a stopped cluster is
        // trusted, because some services restart an idle database all the time.
        let trusts_restart = self.sessions().next().is_none() && server.timeline.is_some();
        for (session, servers) in self.wal_servers.map().iter() {
            let Some(recorded) = servers.writer else { continue };
            let is_restart = recorded.timeline == server.timeline && self.wal_store(*session).is_none();
            if recorded == server || (is_restart && trusts_restart) {
                return false;
            }
        }
        true
    }

    pub(crate) fn wal_servers(&self, session: Session) -> WalServers {
        self.wal_servers.get(&session).copied().unwrap_or_default()
    }
}
