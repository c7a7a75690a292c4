//! `SetHealth`, `BoundLease`.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::health::{Evidence, Grade, Health, LeaseBound};
use crate::model::Session;
use std::sync::Arc;
use std::time::Duration;

/// A node that is set aside this soon after its return has relapsed.
const RELAPSE_WINDOW_MS: u64 = 3_600_000;

impl Apply<'_> {
    pub(super) fn set_health(&mut self, session: Session, grade: Grade, evidence: Evidence) -> CommandResult {
        let mut node = self.state.node(session.node).cloned().ok_or(Rejection::NoSession(session))?;
        let live = node.live.as_mut().filter(|live| live.session == session);
        let live = live.ok_or(Rejection::NoSession(session))?;
        if live.added.grade == grade {
            return Ok(Done::Redundant(Answer::Done));
        }
        let (since_ms, relapses) = match self.state.health.get(&session.node) {
            Some(last) if grade == Grade::Healthy => (self.at_ms, last.relapses),
            Some(last) if last.grade != Grade::Healthy => (last.since_ms, last.relapses),
            Some(last) if self.at_ms.saturating_sub(last.since_ms) < RELAPSE_WINDOW_MS => {
                (self.at_ms, last.relapses.saturating_add(1))
            }
            _ => (self.at_ms, 0),
        };
        Arc::make_mut(live).added.grade = grade;
        self.state.put_node(node);
        self.state.health.insert(session.node, Health { grade, evidence, since_ms, relapses });
        Ok(Done::Applied(Answer::Done))
    }

    pub(super) fn bound_lease(&mut self, bound: Duration) -> CommandResult {
        if self.state.lease_bound(self.by) == Some(bound) {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.state.lease_bounds.insert(self.by, LeaseBound(bound));
        Ok(Done::Applied(Answer::Done))
    }
}
