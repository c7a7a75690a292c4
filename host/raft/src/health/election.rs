//! Replaces a leader that a majority of voters cannot reach, without waiting for Raft's election timeout.
//!
//! That timeout would never expire under a leader whose own connections still work.

use crate::core::Core;
use crate::types::point;
use openraft::raft::TransferLeaderRequest;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How long a leader may leave probes without a response.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The end of this member's log, if it may lead.
pub(super) fn candidacy(core: &Core) -> Option<(u64, u64)> {
    let may_lead = !core.lagging.load(Relaxed) && !core.consistency.is_diverged();
    core.log.last().filter(|_| may_lead).map(point).map(|last| (last.term, last.index))
}

#[derive(Default)]
pub(super) struct Election {
    /// The last term whose leader this member has challenged.
    challenged: u64,
}

impl Election {
    pub(crate) fn step(&mut self, core: &Arc<Core>) {
        if !core.health.has_failures.load(Relaxed) {
            return;
        }
        let vote = core.vote();
        let term = vote.leader_id.term;
        let leader = vote.leader_id.node_id;
        if !vote.committed || term <= self.challenged || !is_successor(core, leader) {
            return;
        }
        self.challenged = term;
        tracing::warn!(term, "a majority of voters cannot reach the leader; starting an election");
        // Voters accept such an election although they have just heard from the leader. It follows all other rules.
        let request = TransferLeaderRequest::new(vote, core.me.member, None);
        let core = core.clone();
        tokio::spawn(async move {
            let result = core.raft.handle_transfer_leader(request).await;
            tracing::debug!(?result, "requested an election");
        });
    }
}

/// Whether a majority of voters cannot reach `leader`, and this member has the longest log among them.
fn is_successor(core: &Core, leader: u64) -> bool {
    let voters = core.members().voters;
    let me = core.me.member;
    let candidacy = candidacy(core);
    let state = core.health.state.lock();
    let member = |session| state.links[&session].peer.member;
    let Some((lost, outage)) = state.outages().find(|(session, _)| member(*session) == leader) else {
        return false;
    };
    let witnesses: Vec<_> = state
        .reports()
        .filter(|(by, report)| voters.contains(&member(*by)) && report.outages.contains_key(&lost))
        .map(|(by, report)| (report.candidacy, member(by)))
        .collect();
    (outage.is_refused || outage.lasted >= TIMEOUT)
        && voters.contains(&me)
        && candidacy.is_some()
        && (witnesses.len() + 1) * 2 > voters.len()
        && witnesses.iter().all(|witness| *witness < (candidacy, me))
}
