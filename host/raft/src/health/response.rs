//! The leader's response to faults: evicts sessions, sets nodes aside and gives up its leadership.

use super::crashes::Crashes;
use super::faults::{Facts, NodeFacts};
use super::judge::Judge;
use crate::consistency::ConsistencyStatus;
use crate::core::Core;
use crate::membership;
use crate::propose::Proposer;
use headwater_node_metadata::health::{Evidence, Grade};
use headwater_node_metadata::{Command, Node, Outcome, Session};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// Raft heartbeat intervals within which a quorum must have confirmed a leader that acts.
const CONFIRMATION_INTERVALS: u32 = 6;
const RESIGN_INTERVAL: Duration = Duration::from_secs(3);
/// Keeps a proposal that fails at once from being repeated without pause.
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Response {
    proposer: Proposer,
    judge: Judge,
    crashes: Crashes,
    change: Option<JoinHandle<()>>,
    next_resignation: Duration,
}

impl Response {
    pub(crate) fn new(proposer: Proposer) -> Response {
        Response {
            proposer,
            judge: Judge::default(),
            crashes: Crashes::default(),
            change: None,
            next_resignation: Duration::ZERO,
        }
    }

    pub(crate) fn step(&mut self, core: &Arc<Core>) {
        let now = core.health.state.lock().now;
        self.crashes.observe(&core.published.view(), now, |session| core.stop_notices.has_ended(session));
        let Some(leader) = core.leader_state() else {
            self.judge = Judge::default();
            return;
        };

        let limit = core.settings.raft_heartbeat * CONFIRMATION_INTERVALS;
        let may_act = (leader.alone || leader.quorum_acked.is_some_and(|age| age < limit))
            && core.consistency.status() == ConsistencyStatus::Sound;
        let verdict =
            gather(core, &self.crashes).map(|facts| self.judge.step(&facts, now, core.settings.set_aside));
        let verdict = verdict.unwrap_or_default();

        // A sole voter has no successor, so it must go on evicting.
        let is_suspect = verdict.is_leader_suspect && !leader.alone;
        let condemned = if may_act { verdict.condemned } else { BTreeSet::new() };
        core.liveness.condemn(core, leader.term, condemned, is_suspect);
        if !may_act {
            return;
        }

        if let Some(change) = verdict.change
            && self.change.as_ref().is_none_or(JoinHandle::is_finished)
        {
            self.change = Some(tokio::spawn(set_health(core.clone(), self.proposer.clone(), change)));
        }

        // Every create waits for the leader's store writes.
        let is_unfit =
            core.published.view().set_aside(core.me.node).is_some_and(|it| it.grade == Grade::Unfit);
        if (verdict.should_resign || is_unfit) && now >= self.next_resignation {
            self.next_resignation = now + RESIGN_INTERVAL;
            let core = core.clone();
            tokio::spawn(async move {
                if membership::transfer_leadership(&core).await {
                    tracing::warn!(
                        "transferred leadership, because this node is less healthy than its peers"
                    );
                }
            });
        }
    }
}

/// Returns `None` while the leader has no session.
fn gather(core: &Core, crashes: &Crashes) -> Option<Facts> {
    let view = core.published.view();
    let own = super::report(core);
    let leader = own.session.filter(|session| view.session_of(session.node) == Some(*session))?;
    let state = core.health.state.lock();
    let nodes = view.sessions().map(|live| {
        let session = live.session;
        let link = state.links.get(&live.session);
        let report =
            if session == leader { Some(&own) } else { link.and_then(|link| link.report(state.now)) };
        let facts = NodeFacts {
            nonce: live.nonce,
            report: report.cloned(),
            set_aside: view.set_aside(session.node),
            crashes: crashes.evidence(session.node, state.now),
            takes_streams: view.node(session.node).is_some_and(Node::takes_streams),
            has_streams: view.open_count(session) > 0,
            is_handing_over: view.leaving(session.node).next().is_some(),
        };
        (session, facts)
    });
    Some(Facts { leader, nodes: nodes.collect() })
}

async fn set_health(
    core: Arc<Core>,
    proposer: Proposer,
    (session, grade, evidence): (Session, Grade, Evidence),
) {
    match proposer.propose(None, Command::SetHealth { session, grade, evidence }).await {
        Ok(Outcome::Applied(_)) if grade == Grade::Healthy => {
            tracing::info!(%session, "returned a node to service")
        }
        Ok(Outcome::Applied(_)) => tracing::warn!(%session, ?grade, "set a node aside: {evidence}"),
        outcome => tracing::debug!(%session, ?outcome, "failed to change the grade of a node"),
    }
    core.env.clock.sleep(CHANGE_INTERVAL).await;
}
