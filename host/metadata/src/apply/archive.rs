//! State changes for the archive: `PruneArchive` and restore.

use super::lineages::is_appendable;
use super::sessions::evict;
use super::upgrade::upgrade;
use super::{Apply, CommandResult, Done};
use crate::archive::ArchiveFloor;
use crate::command::{Answer, SessionState};
use crate::model::{NodeId, Ownership, RetiredBy, Session, Stream, StreamEpoch, StreamId};
use crate::state::State;
use crate::version::{LATEST, OLDEST_SERVED, V15, V18};

impl Apply<'_> {
    pub(super) fn prune_archive(&mut self, floor: ArchiveFloor) -> CommandResult {
        self.require(V15)?;
        if floor.segment <= self.state.archive_floor.segment {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.state.archive_floor = floor;
        self.state.archive_snapshot_ms = (self.state.version >= V18).then_some(self.at_ms);
        Ok(Done::Applied(Answer::Done))
    }
}

impl State {
    /// Applies a first `Open` that the archive lacks, given that the WAL of `session` has a record of the stream at
    /// epoch 1. That proves the committed `Open`, so placement is not checked again.
    pub fn adopt_first_open(&mut self, session: Session, id: StreamId) {
        // An `Open` precedes the end of its session, so a state with that end has it.
        let is_live = self.session_state(session) == SessionState::Registered;
        if is_live && self.stream(id).is_some_and(|stream| is_unopened(stream)) {
            self.approvals.remove(&id);
            self.change_stream(id, |stream| {
                stream.ownership = Ownership::Opened(session);
                stream.epoch = StreamEpoch(1);
                stream.transfer = None;
            });
        }
    }

    /// Invalidates the offsets that lost records of unarchived first opens may have had.
    pub fn branch_unopened(&mut self) -> std::io::Result<()> {
        self.start_lineages(|stream| is_unopened(stream) && !stream.eof)
    }

    /// Invalidates the offsets that lost opens may have issued. Open streams are left to their recovery.
    pub fn branch_idle(&mut self) -> std::io::Result<()> {
        self.start_lineages(|stream| {
            is_appendable(stream) && !matches!(stream.ownership, Ownership::Opened(_))
        })
    }

    /// An empty state at the newest cluster version.
    pub fn bootstrapped() -> State {
        let mut state = State::new();
        upgrade(&mut state, LATEST).expect("only a session can prevent an upgrade");
        state
    }

    /// The initial state of a cluster that `node` restores from this state, at a version that is served. All sessions
    /// await recovery.
    pub fn into_restored(mut self, node: NodeId) -> State {
        let index = self.index + 1;
        self.advance(index);
        let sessions: Vec<Session> = self.sessions().map(|live| live.session).collect();
        for session in sessions {
            // Cannot fail, because the session is registered. Its lease is void: restore has sealed its WAL.
            let _ = evict(&mut self, index, session, RetiredBy::Silent);
        }
        self.archive_floor = ArchiveFloor::default();
        self.archive_snapshot_ms = None;
        self.clear_pins();
        // The archive is replayed without the policy.
        self.clear_decisions();
        self.readmit(node);
        upgrade(&mut self, OLDEST_SERVED).expect("only a session can prevent an upgrade");
        self
    }
}

fn is_unopened(stream: &Stream) -> bool {
    stream.epoch == StreamEpoch(0) && !stream.deleted
}
