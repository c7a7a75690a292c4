//! How a member gives up its leadership and its vote.

use super::plan::{MemberState, count_voters, gone_voters_prevent_a_stop};
use super::{has_left, is_joint, is_replaced, member_states};
use crate::barrier::{ReadIndexResponse, read_index};
use crate::core::Core;
use futures_util::future::join_all;
use headwater_node_metadata::{RetiredBy, Session};
use headwater_node_transport::{Lane, Peer, PeerError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Route of a [`StopNotice`].
pub(crate) const STOPPING_PATH: &str = "/stopping";

/// How long a leader waits for a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping process stays while its vote is needed. The leader may be starved of CPU.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it stays if a later process of its node has replaced it. This is longer, because its directory is about to
/// be discarded, and it could never vote again.
const REPLACED_RESIGN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for the local view to show the replacement that the response to a heartbeat has reported.
const VIEW_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Raft heartbeat intervals that a notice may take.
const NOTICE_INTERVALS: u32 = 5;

/// Tells the other members that a process has been asked to stop. They cannot see that in the metadata if the process
/// has no session, or keeps its streams.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StopNotice {
    peer: Peer,
    session: Option<Session>,
}

/// The latest notice of each member.
#[derive(Default)]
pub(crate) struct StopNotices(Mutex<BTreeMap<u64, StopNotice>>);

impl StopNotices {
    pub(crate) fn record(&self, core: &Core, notice: StopNotice) {
        let members = core.members().all;
        let mut notices = self.0.lock();
        notices.retain(|member, _| members.contains(member));
        notices.insert(notice.peer.member, notice);
    }

    /// Whether the member's latest process has sent a notice.
    pub(super) fn is_stopping(&self, core: &Core, member: u64) -> bool {
        let Some(process) = self.0.lock().get(&member).map(|notice| notice.peer.epoch) else { return false };
        core.transport.book().get(member).is_some_and(|latest| latest.epoch == process)
    }

    /// Whether the process of this session has sent a notice.
    pub(crate) fn has_ended(&self, session: Session) -> bool {
        self.0.lock().values().any(|notice| notice.session == Some(session))
    }
}

/// Tells all members that this process stops on purpose, and waits briefly until a learner has taken its vote.
pub(crate) async fn announce_stop(core: &Core, session: Option<Session>) {
    let notice = StopNotice { peer: core.my_peer(), session };
    core.stop_notices.record(core, notice.clone());
    let swapped = async {
        join_all(core.members().others(core.me.member).map(|member| notify(core, member, &notice))).await;
        while has_successor(core) {
            // A leader never demotes itself, so another member must lead first.
            transfer_leadership(core).await;
            // Repeat the notice, because the leader may have changed. A leader that rejects it will not move the vote.
            if let Some(leader) = core.leader().filter(|leader| *leader != core.me.member)
                && let Err(PeerError::Refused { .. }) = notify(core, leader, &notice).await
            {
                return;
            }
            core.env.clock.sleep(core.settings.raft_heartbeat).await;
        }
    };
    if core.env.timeout(RESIGN_TIMEOUT, swapped).await.is_none() {
        tracing::warn!("timed out passing the vote to a learner; stopping as a voter");
    }
}

async fn notify(core: &Core, member: u64, notice: &StopNotice) -> Result<(), PeerError> {
    let message = core.client.message(notice);
    let timeout = core.settings.raft_heartbeat * NOTICE_INTERVALS;
    core.client.request(member, Lane::Control, STOPPING_PATH, message, timeout).await.map(drop)
}

/// Whether this member votes, and a learner is taking its vote or could. [`resign`] handles one or two voters.
fn has_successor(core: &Core) -> bool {
    let view = core.published.view();
    let members = member_states(core, &view);
    let could_succeed =
        |it: &MemberState| !it.votes && it.registered && !it.stopping && it.node != core.me.node;
    members.get(&core.me.member).is_some_and(|me| me.votes)
        && members.values().filter(|state| state.votes).count() > 2
        && (is_joint(core) || members.values().any(could_succeed))
}

/// Transfers leadership to a live voter, preferably a healthy one with the longest log, and waits briefly.
/// Returns true if this member is not the leader afterwards.
pub(crate) async fn transfer_leadership(core: &Core) -> bool {
    let me = core.me.member;
    if !core.is_leader() {
        return true;
    }
    let view = core.published.view();
    let members = member_states(core, &view);
    let metrics = core.metrics();
    let log = |id: &u64| metrics.replication.as_ref().and_then(|all| all.get(id)).copied().flatten();
    let timeout = TRANSFER_TIMEOUT.max(core.settings.raft_heartbeat * 10);
    let is_alive =
        |state: &MemberState| state.unresponsive.is_some_and(|unresponsive| unresponsive < timeout);
    // Two leaving members would hand over to each other indefinitely.
    let is_able = |it: &MemberState| it.votes && !it.left && it.caught_up && is_alive(it);
    let able = members.iter().filter(|(id, it)| **id != me && is_able(it));
    let Some((&next, _)) = able.max_by_key(|(id, it)| (!it.stopping, !it.set_aside, log(id))) else {
        return false;
    };
    if let Err(error) = core.raft.trigger().transfer_leader(next).await {
        tracing::warn!(%error, "leadership transfer failed");
        return false;
    }
    core.env.timeout(timeout, core.leader_changes(Some(me))).await.is_some()
}

/// Whether the remaining members need this vote: they would be no majority without it, or a joint configuration
/// still needs the old voters.
fn is_needed(core: &Core) -> bool {
    let view = core.published.view();
    let me = core.me.member;
    let members = member_states(core, &view);
    let voting = count_voters(&members, |_| true);
    let is_alive = |state: &MemberState| {
        state.unresponsive.is_none_or(|unresponsive| unresponsive < core.settings.evict_after)
    };
    let others_stay = members
        .iter()
        .any(|(id, state)| *id != me && !state.left && is_alive(state) && !is_predecessor(core, *id));
    let votes = members.get(&me).is_some_and(|me| me.votes);
    let is_stopping = core.stop_notices.is_stopping(core, me);
    votes
        && others_stay
        && (voting <= 2 || is_joint(core) || (is_stopping && gone_voters_prevent_a_stop(&members)))
}

/// Whether a member is an earlier process of this node. After this process's session has ended, the metadata no longer
/// shows that the earlier one has left.
fn is_predecessor(core: &Core, member: u64) -> bool {
    core.transport
        .book()
        .get(member)
        .is_some_and(|peer| peer.node == core.me.node && peer.epoch < core.epoch())
}

/// Delays shutdown until the others no longer need this vote. `ended` is why the session is over, which the local
/// view may not show yet. Only the first call waits.
pub(crate) async fn resign(core: &Arc<Core>, ended: Option<RetiredBy>) {
    let me = core.me;
    if *core.removed.borrow() || core.resigning.load(Ordering::Relaxed) {
        return;
    }

    let was_replaced = || is_replaced(core, &core.published.view(), me.member, me.node);
    if ended == Some(RetiredBy::Replaced) && !was_replaced() {
        core.env.timeout(VIEW_TIMEOUT, catch_up(core)).await;
    }
    if ended.is_none() && !has_left(core, &core.published.view(), me.member, me.node) {
        return;
    }

    core.resigning.store(true, Ordering::Relaxed);
    // All voters may be replaced at once, so each stays until its own successor votes.
    let awaits_successor = was_replaced();
    let must_stay =
        || if awaits_successor { core.members().voters.contains(&me.member) } else { is_needed(core) };
    if awaits_successor && must_stay() {
        tracing::info!("no longer serving; waiting until the later process has taken over the vote");
    }

    let resigned = async {
        while must_stay() && core.fatal.get().is_none() {
            // A leader never demotes itself, and its successor may only just have become a voter.
            transfer_leadership(core).await;
            core.env.clock.sleep(POLL_INTERVAL).await;
        }
    };
    // A single node need not wait long, because its successor can restore the cluster without this vote.
    let timeout =
        if awaits_successor && !core.settings.single_node { REPLACED_RESIGN_TIMEOUT } else { RESIGN_TIMEOUT };
    if core.env.timeout(timeout, resigned).await.is_none() {
        tracing::warn!("stopping while still a voter; the remaining nodes may have no quorum");
    }
}

async fn catch_up(core: &Arc<Core>) {
    loop {
        match read_index(core).await {
            ReadIndexResponse::Index { index, .. } => return core.published.wait_applied(index).await,
            ReadIndexResponse::Rejected(_) => core.env.clock.sleep(POLL_INTERVAL).await,
        }
    }
}
