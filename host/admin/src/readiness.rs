//! Decides whether a node is healthy and ready, for the probes of both listeners. Readiness also tells a rolling restart
//! that it may stop the next node.

use crate::AdminState;
use headwater_node_admin_api::Phase;
use headwater_node_http::{Probe, ProbeCheck};
use headwater_node_metadata::Session;
use headwater_node_raft::{Behind, MAX_RESTART_GRACE, Obstacle, PendingVote, is_cut_off, obstacle};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// The leader fills a vacancy within a few heartbeats, unless its `--voters` is lower than this node's.
const VACANCY_TIMEOUT: Duration = Duration::from_secs(10);
/// A leader of an earlier release may wait longer for a dead voter, and ignores zones.
const SWAP_TIMEOUT: Duration = MAX_RESTART_GRACE.saturating_add(VACANCY_TIMEOUT);

/// Fails with the reason if the process must be restarted.
pub(crate) fn check_health(state: &AdminState) -> Result<(), String> {
    match state.metadata.status().fatal {
        Some(error) => Err(format!("the metadata log has stopped: {error}")),
        None => Ok(()),
    }
}

/// The session of a ready node, or the reason why it is not ready.
///
/// A node is ready even without a quorum: open streams keep working, and no other node could do better.
pub(crate) fn check_ready(state: &AdminState, vote_gate: &Mutex<VoteGate>) -> Result<Session, String> {
    check_health(state)?;
    let metadata = &state.metadata;
    let phase = state.phase.borrow().clone();
    let Phase::Serving(session) = phase else { return Err(why_not_serving(state, &phase)) };
    let reason = if state.stores.all().any(|store| store.is_gone()) {
        "the directory of the shared store or the WAL store is missing or empty: check that it is mounted"
    } else if !metadata.holds_generation() {
        "cannot confirm with the store that no other process has replaced this one"
    } else if metadata.is_single_node() && !state.policies.can_route(&metadata.view()) {
        "the active policy is not loaded: see the log for the cause, or run `headwater policy rollback`"
    } else if is_cut_off(metadata) {
        "the node is cut off from part of the cluster: use another node, and run `headwater doctor`"
    } else if vote_gate.lock().is_open(metadata.pending_vote(), state.env.clock.monotonic()) {
        return Ok(session);
    } else if metadata.is_single_node() {
        "the node is still taking over from the previous process"
    } else {
        "the node is serving, but does not vote yet: stopping another node now could lose the quorum"
    };
    Err(reason.to_owned())
}

fn why_not_serving(state: &AdminState, phase: &Phase) -> String {
    match (phase, state.metadata.status().behind) {
        (Phase::Registering, Some(behind)) if state.metadata.is_stuck() => {
            format!("{behind}; {}", Behind::LAST_RESORT)
        }
        (Phase::Registering, Some(behind)) => behind.to_string(),
        (Phase::Raising { .. }, _) => phase.to_string(),
        _ => match obstacle(&state.metadata) {
            Some(obstacle) => format!("the node cannot register yet: {obstacle}; {}", Obstacle::REMEDY),
            None if *phase == Phase::Registering && !state.policies.can_route(&state.metadata.view()) => {
                "the node is compiling the active policy".to_owned()
            }
            None => phase.to_string(),
        },
    }
}

/// The same checks for the client listener.
pub(crate) fn probe_check(state: &Arc<AdminState>, vote_gate: Arc<Mutex<VoteGate>>) -> ProbeCheck {
    // The state owns the frontend, and a process can outlive its node.
    let state = Arc::downgrade(state);
    Box::new(move |probe| match (probe, state.upgrade()) {
        (Probe::Health, Some(state)) => check_health(&state).is_ok(),
        (Probe::Ready, Some(state)) => check_ready(&state, &vote_gate).is_ok(),
        _ => probe == Probe::Health,
    })
}

/// Whether this process still waits for its vote.
#[derive(Default)]
pub(crate) struct VoteGate {
    /// Never reset: a later change of voters must not take a node out of its load balancer.
    is_open: bool,
    waiting_since: Option<Duration>,
}

impl VoteGate {
    /// Whether the node may report that it is ready.
    pub(crate) fn is_open(&mut self, pending: Option<PendingVote>, now: Duration) -> bool {
        self.is_open |= match pending {
            None => true,
            Some(PendingVote::Vacancy) => now >= *self.waiting_since.get_or_insert(now) + VACANCY_TIMEOUT,
            Some(PendingVote::Swap) => now >= *self.waiting_since.get_or_insert(now) + SWAP_TIMEOUT,
            Some(_) => false,
        };
        self.is_open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_handover_has_no_timeout() {
        let at = Duration::from_secs;
        let mut gate = VoteGate::default();
        assert!(!gate.is_open(Some(PendingVote::Handover), at(0)));
        assert!(!gate.is_open(Some(PendingVote::Handover), at(3_600)));
        assert!(!gate.is_open(Some(PendingVote::Vacancy), at(3_600)));
        assert!(gate.is_open(Some(PendingVote::Vacancy), at(3_610)));
        assert!(gate.is_open(Some(PendingVote::Handover), at(3_611)), "it stays open");

        let mut gate = VoteGate::default();
        assert_eq!(
            [0, 19, 20].map(|now| gate.is_open(Some(PendingVote::Swap), at(now))),
            [false, false, true]
        );
    }
}
