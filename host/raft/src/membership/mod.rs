//! The Raft membership. The leader changes it, one idempotent step at a time. See `docs/design/replication.md`.
//!
//! - `plan`: chooses the next change. Pure
//! - `resign`: how a member gives up its leadership and its vote
//! - `votes`: the changes that a new process waits for

mod plan;
mod resign;
mod votes;

pub use plan::MAX_RESTART_GRACE;
pub(crate) use resign::{STOPPING_PATH, StopNotices, announce_stop, resign, transfer_leadership};
pub use votes::{LostVoters, PendingVote};

use crate::core::Core;
use crate::dir::Member;
use crate::types::StoredMembership;
use headwater_node_env::count;
use headwater_node_metadata::{Node, NodeId, View};
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Instant};
use plan::{Change, MemberState, plan};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A learner that lags by more than this does not vote yet.
const MAX_PROMOTION_LAG: u64 = 128;
/// A node that is down for less than this may only be restarting.
const GONE_AFTER: Duration = Duration::from_secs(60);

/// A Raft membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Members {
    pub voters: BTreeSet<u64>,
    /// Voters and learners.
    pub all: BTreeSet<u64>,
}

impl Members {
    pub(crate) fn of(stored: &StoredMembership) -> Members {
        let membership = stored.membership();
        let all = membership.nodes().map(|(member, _)| *member).collect();
        Members { voters: membership.voter_ids().collect(), all }
    }

    /// All members except one.
    pub(crate) fn others(&self, me: u64) -> impl Iterator<Item = u64> + '_ {
        self.all.iter().copied().filter(move |member| *member != me)
    }
}

/// Reconciles the membership while this member is the leader.
pub(crate) async fn reconcile_loop(core: Arc<Core>) {
    let mut stop = core.stop.subscribe();
    // Poll often: with too few voters, losing one disk loses acknowledged writes.
    let pause = core.settings.raft_heartbeat;
    // When this leader first saw each member. A member that has never responded counts as silent since then.
    let mut since: BTreeMap<u64, Duration> = BTreeMap::new();
    let mut removed_since: BTreeMap<u64, Duration> = BTreeMap::new();

    loop {
        tokio::select! {
            biased;
            () = core.env.clock.sleep(pause) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }

        // A leader never demotes itself, so another member must lead first.
        if core.published.view().is_removed(core.me.node) && !is_joint(&core) {
            transfer_leadership(&core).await;
        }
        if !core.is_leader() {
            since.clear();
            removed_since.clear();
            continue;
        }

        let now = core.env.clock.monotonic();
        let view = core.published.view();
        let mut members = member_states(&core, &view);
        since.retain(|id, _| members.contains_key(id));
        removed_since.retain(|id, _| members.get(id).is_some_and(|state| state.removed.is_some()));
        for (id, state) in &mut members {
            let since = *since.entry(*id).or_insert(now);
            state.unresponsive.get_or_insert(now.saturating_sub(since));
            if let Some(removed) = &mut state.removed {
                *removed = now.saturating_sub(*removed_since.entry(*id).or_insert(now));
            }
        }

        let due = if is_joint(&core) {
            Some(Change::Finish)
        } else {
            plan(&members, core.me.member, core.settings.voters, core.settings.evict_after)
        };

        // Drop the view first, because a change can take long and a view keeps old metadata on the disk.
        drop(members);
        drop(view);
        if let Some(change) = due {
            apply_change(&core, change).await;
        }
    }
}

/// Whether the membership is in joint consensus, the first of the two entries that swap voters.
fn is_joint(core: &Core) -> bool {
    core.metrics().membership_config.membership().get_joint_config().len() > 1
}

/// What this leader knows of each member.
fn member_states<'a>(core: &Core, view: &'a View) -> BTreeMap<u64, MemberState<'a>> {
    let metrics = core.metrics();
    let membership = metrics.membership_config.membership().clone();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let last = metrics.last_log_index.unwrap_or(0);

    let state = membership.nodes().map(|(id, info)| {
        let me = *id == core.me.member;
        let replicated = metrics.replication.as_ref().and_then(|all| all.get(id)).copied().flatten();
        let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(id)).cloned().flatten();
        let session = view.session_of(info.node);
        let registered = registered_member(core, view, info.node) == Some(*id);
        let state = MemberState {
            node: info.node,
            zone: view.node(info.node).map_or("", Node::zone),
            votes: voters.contains(id),
            caught_up: me || replicated.is_some_and(|at| at.index + MAX_PROMOTION_LAG >= last),
            unresponsive: if me { Some(Duration::ZERO) } else { heard.map(|heard| heard.elapsed()) },
            reachable: me || core.is_reachable(*id),
            gone: !me && session.is_none() && !core.client.responded_within(*id, GONE_AFTER),
            registered,
            stopping: (registered && is_leaving(view, info.node)) || core.stop_notices.is_stopping(core, *id),
            set_aside: view.set_aside(info.node).is_some(),
            removed: view.is_removed(info.node).then_some(Duration::ZERO),
            left: if view.is_removed(info.node) {
                true
            } else if me {
                core.resigning.load(Ordering::Relaxed)
            } else {
                has_left(core, view, *id, info.node)
            },
        };
        (*id, state)
    });
    state.collect()
}

/// Whether the node's session has announced its shutdown.
fn is_leaving(view: &View, node: NodeId) -> bool {
    view.node(node).and_then(|node| node.live.as_ref()).is_some_and(|live| live.leaving)
}

/// The member whose process registered the node's session: the newest that started no later than the session.
fn registered_member(core: &Core, view: &View, node: NodeId) -> Option<u64> {
    let session = view.session_of(node)?;
    let peer = core.transport.book().serving(node, Some(session))?;
    (peer.epoch <= session.epoch.0).then_some(peer.member)
}

/// Whether a later process of a member's node has registered as a different member.
fn is_replaced(core: &Core, view: &View, member: u64, node: NodeId) -> bool {
    let started = |member| core.transport.book().get(member).map(|peer| peer.epoch);
    registered_member(core, view, node)
        .is_some_and(|other| other != member && started(other) >= started(member))
}

/// Whether a member's process was registered and no longer is.
fn has_left(core: &Core, view: &View, member: u64, node: NodeId) -> bool {
    let newest = core.transport.book().of_node(node).filter(|peer| peer.member == member);
    is_replaced(core, view, member, node) || newest.is_some_and(|peer| has_ended(view, node, peer.epoch))
}

/// Whether the process with this epoch had a session, and its node has none now.
pub(crate) fn has_ended(view: &View, node: NodeId, epoch: u64) -> bool {
    view.node(node).is_some_and(|node| node.live.is_none() && epoch <= node.highest.0)
}

async fn apply_change(core: &Core, change: Change) {
    // The next round plans again after an upgrade.
    let Ok(_shared) = core.membership_lock.try_read() else { return };
    tracing::info!(?change, "changing the membership");

    let one = |id: u64| BTreeSet::from([id]);
    let (changes, retain) = match change {
        // Only complete the change in progress.
        Change::Finish => (ChangeMembers::AddVoterIds(BTreeSet::new()), true),
        Change::Promote(id) => (ChangeMembers::AddVoterIds(one(id)), true),
        Change::Demote(id) => (ChangeMembers::RemoveVoters(one(id)), true),
        Change::Remove(id) => (ChangeMembers::RemoveNodes(one(id)), true),
        Change::Swap { out, into } => {
            let swap = vec![ChangeMembers::AddVoterIds(one(into)), ChangeMembers::RemoveVoters(one(out))];
            (ChangeMembers::Batch(swap), true)
        }
        Change::Replace { old, new } => {
            let swap = vec![ChangeMembers::AddVoterIds(one(new)), ChangeMembers::RemoveVoters(one(old))];
            (ChangeMembers::Batch(swap), false)
        }
    };

    match core.raft.change_membership(changes, retain).await {
        Ok(_) => count(&core.counters.membership_changes),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
            tracing::debug!(?change, "this member does not lead yet, or no longer");
        }
        // A concurrent join is also a change, and a new leader must first commit an entry. The next round retries.
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        ))) => tracing::debug!(?change, "the membership cannot change yet"),
        Err(error) => tracing::warn!(%error, "membership change failed"),
    }
}

/// Voters and learners, ordered by id.
pub(crate) fn list(core: &Core) -> (Vec<Member>, Vec<Member>) {
    let config = core.metrics().membership_config;
    let membership = config.membership();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let all = membership.nodes().map(|(id, info)| Member { member: *id, node: info.node });
    all.partition(|member| voters.contains(&member.member))
}

/// The nodes that are Raft members, have a session, or have a WAL to recover. All others have departed.
pub(crate) fn present_nodes(core: &Core) -> BTreeSet<NodeId> {
    let view = core.published.view();
    let (voters, learners) = list(core);
    let members = voters.into_iter().chain(learners).map(|member| member.node);
    let sessions = view.sessions().map(|live| live.session).chain(view.unrecovered().map(|it| it.session));
    members.chain(sessions.map(|session| session.node)).chain([core.me.node]).collect()
}
