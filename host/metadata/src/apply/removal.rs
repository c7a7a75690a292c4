//! `RemoveNode`, `ReadmitNode` and `PruneSessions`.

use super::{Apply, CommandResult, Done, sessions};
use crate::command::{Answer, Rejection};
use crate::model::{NodeId, RetiredBy, Session};
use crate::removal::Removal;

impl Apply<'_> {
    /// Accepts an unknown id, because a Raft member may never have registered.
    pub(super) fn remove_node(&mut self, node: NodeId) -> CommandResult {
        if self.state.is_removed(node) {
            return Ok(Done::Redundant(Answer::Done));
        }
        if self.state.sessions().all(|live| live.session.node == node) {
            return Err(Rejection::LastNode(node));
        }
        if let Some(session) = self.state.session_of(node) {
            sessions::evict(self.state, self.index, session, RetiredBy::Evicted)?;
        }
        // A readmitted node accepts streams again.
        self.state.nodes.modify(&node, |node| node.draining = false);
        self.state.health.remove(&node);
        self.state.removed.insert(node, Removal { index: self.index });
        Ok(Done::Applied(Answer::Done))
    }

    pub(super) fn readmit_node(&mut self, node: NodeId) -> CommandResult {
        if !self.state.is_removed(node) {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.state.readmit(node);
        Ok(Done::Applied(Answer::Done))
    }

    pub(super) fn prune_sessions(&mut self, sessions: &[Session]) -> CommandResult {
        let mut done = Done::Redundant(Answer::Done);
        for session in sessions {
            if self.state.retired(*session).is_some_and(|ended| self.state.is_prunable(ended)) {
                self.state.retired.remove(session);
                self.state.wal_stores.remove(session);
                self.state.wal_servers.remove(session);
                self.state.lease_bounds.remove(session);
                done = Done::Applied(Answer::Done);
            }
        }
        Ok(done)
    }
}
