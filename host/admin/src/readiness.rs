//! Decides when a serving node is ready, which tells a rolling restart that it may stop the next node.

use headwater_raft::PendingVote;
use headwater_raft::internal::MAX_RESTART_GRACE;
use std::time::Duration;

/// The leader fills a vacancy within a few heartbeats, unless its `--voters` is lower than this node's.
const VACANCY_TIMEOUT: Duration = Duration::from_secs(10);
/// A leader of an earlier release may wait longer for a dead voter, and ignores zones.
const SWAP_TIMEOUT: Duration = MAX_RESTART_GRACE.saturating_add(VACANCY_TIMEOUT);

/// Whether this process still waits for its vote.
#[derive(Default)]
pub struct VoteGate {
    /// Never reset: a later change of voters must not take a node out of its load balancer.
    is_open: bool,
    waiting_since: Option<Duration>,
}

impl VoteGate {
    /// Whether the node may report that it is ready.
    pub fn is_open(&mut self, pending: Option<PendingVote>, now: Duration) -> bool {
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
