//! State changes for the archive: `PruneArchive` and restore.

use super::sessions::evict;
use super::{Apply, CommandResult, Done};
use crate::archive::ArchiveFloor;
use crate::command::Answer;
use crate::model::{NodeId, RetiredBy, Session};
use crate::state::State;
use crate::version::V15;

impl Apply<'_> {
    pub(super) fn prune_archive(&mut self, floor: ArchiveFloor) -> CommandResult {
        self.require(V15)?;
        if floor.segment <= self.state.archive_floor.segment {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.state.archive_floor = floor;
        Ok(Done::Applied(Answer::Done))
    }
}

#[doc(hidden)]
impl State {
    /// The initial state of a cluster that `node` restores from this state. All sessions await recovery.
    pub fn into_restored(mut self, node: NodeId) -> State {
        let index = self.index + 1;
        self.advance(index);
        let sessions: Vec<Session> = self.sessions().map(|live| live.session).collect();
        for session in sessions {
            // Cannot fail, because the session is registered. Its lease is void: restore has sealed its WAL.
            let _ = evict(&mut self, index, session, RetiredBy::Silent);
        }
        self.archive_floor = ArchiveFloor::default();
        self.clear_pins();
        // The archive is replayed without the policy.
        self.clear_decisions();
        self.readmit(node);
        self
    }
}
