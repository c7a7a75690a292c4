//! Membership reconciliation on the leader. Promotes caught-up learners, replaces the old member of a node
//! that lost its disk once the successor is ready, and drops long-dead learners and removed nodes.
//!
//! Changes are idempotent and made one at a time. `plan` is pure; `reconcile_loop` applies its result.

use crate::core::Core;
use crate::dir::Member;
use crate::types::StoredMembership;
use headwater_env::count;
use headwater_metadata::{NodeId, Session, View};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Instant};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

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

/// What the leader knows of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemberState {
    pub node: NodeId,
    pub votes: bool,
    /// Its log has nearly caught up with the leader's.
    pub caught_up: bool,
    /// Time since its last Raft response; `None` if it never responded.
    pub unresponsive: Option<Duration>,
    /// It responds to other requests, for example while installing a snapshot.
    pub reachable: bool,
    /// The process of this member is the registered session of its node.
    pub registered: bool,
    /// Its session has ended, and the node has no other or one of a later process. For the leader itself: it
    /// is stopping and needs a replacement voter.
    pub left: bool,
    /// How long this leader has known that an operator removed its node. Implies `left`.
    pub removed: Option<Duration>,
}

/// A change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Completes an interrupted joint configuration, which also needs a quorum of the old voters.
    Finish,
    /// Makes a learner a voter.
    Promote(u64),
    /// Swaps an unresponsive voter with a learner.
    Swap { out: u64, into: u64 },
    /// Promotes the successor of a lost member and removes the old member.
    Replace { old: u64, new: u64 },
    /// Makes a voter a learner: there are too many, one of two is leaving, its node was removed, or its
    /// successor already votes.
    Demote(u64),
    /// Removes a learner. It rejoins if it comes back, unless its node was removed.
    Remove(u64),
}

/// How long a leader waits for a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping process stays while its vote is needed. The leader may be starved of CPU.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(5);
/// The same when a later process of its node has replaced it.
const REPLACED_RESIGN_TIMEOUT: Duration = Duration::from_secs(10);
/// A learner that lags by more than this does not vote yet.
const MAX_PROMOTION_LAG: u64 = 128;
/// A learner is removed after this many eviction timeouts without a response.
const LEARNER_REMOVAL_FACTOR: u32 = 12;
/// Replication to a removed node continues this long, so that it can apply its own removal.
const REMOVAL_GRACE: Duration = Duration::from_secs(1);

/// Chooses the next change, if one is due. Never changes `me`.
pub(crate) fn plan(
    members: &BTreeMap<u64, MemberState>,
    me: u64,
    voters: usize,
    evict_after: Duration,
) -> Option<Change> {
    let is_unresponsive =
        |state: &MemberState| state.unresponsive.is_some_and(|unresponsive| unresponsive >= evict_after);
    let is_alive =
        |state: &MemberState| state.unresponsive.is_some_and(|unresponsive| unresponsive < evict_after);
    let ready = |state: &MemberState| state.caught_up && is_alive(state) && !state.left;
    // A leader without a quorum is itself partitioned, and its proposal could still apply after the partition
    // heals.
    let (heard, voting) =
        members.iter().filter(|(_, state)| state.votes).fold((0, 0), |(heard, all), (id, state)| {
            (heard + usize::from(*id == me || is_alive(state)), all + 1)
        });
    if heard * 2 <= voting {
        return None;
    }
    if let Some(change) = plan_removal(members, me) {
        return Some(change);
    }
    // A node with two members lost its disk. The registered member replaces the other once that has been
    // unresponsive for the eviction timeout.
    for (new, successor) in members.iter().filter(|(_, state)| state.registered && ready(state)) {
        let old = members.iter().find(|(id, state)| {
            *id != new && **id != me && state.node == successor.node && is_unresponsive(state)
        });
        if let Some((old, state)) = old {
            return Some(match (state.votes, successor.votes) {
                (false, _) => Change::Remove(*old),
                (true, false) => Change::Replace { old: *old, new: *new },
                // Raft cannot remove a voter directly: demote it now and remove it in the next round.
                (true, true) => Change::Demote(*old),
            });
        }
    }
    // Losing one of two voters loses the quorum. With three the quorum survives, and the voter may return.
    let leaves = |state: &MemberState| state.votes && state.left && is_alive(state);
    if let (2, Some((id, _))) = (voting, members.iter().find(|(id, state)| **id != me && leaves(state))) {
        return Some(Change::Demote(*id));
    }
    // A second voter becomes essential for quorum, so it must have responded just now and must have a
    // session, whose end signals that it is leaving.
    let responds =
        |state: &MemberState| state.unresponsive.is_some_and(|unresponsive| unresponsive < TRANSFER_TIMEOUT);
    let fit = |state: &MemberState| ready(state) && (voting > 1 || (state.registered && responds(state)));
    let candidate = members.iter().find(|(_, state)| !state.votes && fit(state)).map(|(id, _)| *id);
    // The only voter can be demoted only after another is promoted.
    let voters = if members.get(&me).is_some_and(|me| me.left) { voters.max(2) } else { voters };
    if voting < voters {
        return candidate.map(Change::Promote);
    }
    if voting > voters {
        let is_gone = |state: &MemberState| state.left || !is_alive(state);
        let out = members.iter().rfind(|(id, state)| state.votes && **id != me && is_gone(state));
        let out = out.or_else(|| members.iter().rfind(|(id, state)| state.votes && **id != me));
        return out.map(|(id, _)| Change::Demote(*id));
    }
    // Replace a dead voter, after a grace period that allows for a restart.
    let unresponsive_for = |state: &MemberState, times| {
        state.unresponsive.is_some_and(|unresponsive| unresponsive >= evict_after * times)
    };
    let out = members.iter().find(|(id, state)| state.votes && **id != me && unresponsive_for(state, 2));
    if let (Some((out, _)), Some(into)) = (out, candidate) {
        return Some(Change::Swap { out: *out, into });
    }
    let is_gone = |state: &MemberState| {
        !state.votes && !state.reachable && unresponsive_for(state, LEARNER_REMOVAL_FACTOR)
    };
    let gone = members.iter().find(|(id, state)| **id != me && is_gone(state));
    gone.map(|(id, _)| Change::Remove(*id))
}

/// The next step for a member of a removed node. It keeps its vote while the other voters need it, because a
/// change that they cannot commit would block the log.
fn plan_removal(members: &BTreeMap<u64, MemberState>, me: u64) -> Option<Change> {
    let responds = |state: &MemberState| state.unresponsive.is_some_and(|time| time < TRANSFER_TIMEOUT);
    let has_quorum_without = |out: u64| {
        let voters = members.iter().filter(|(id, state)| state.votes && **id != out);
        voters.clone().filter(|(_, state)| state.caught_up && responds(state)).count() * 2 > voters.count()
    };
    members.iter().filter(|(id, _)| **id != me).find_map(|(id, state)| {
        let removed_for = state.removed?;
        if state.votes {
            has_quorum_without(*id).then_some(Change::Demote(*id))
        } else {
            (removed_for >= REMOVAL_GRACE).then_some(Change::Remove(*id))
        }
    })
}

/// Reconciles the membership while this member is the leader.
pub(crate) async fn reconcile_loop(core: Arc<Core>) {
    let mut stop = core.stop.subscribe();
    // Poll often: with too few voters, losing one disk loses acknowledged writes.
    let pause = core.settings.raft_heartbeat;
    // When this leader first saw each member. Stands in for the last response if there was none.
    let mut since: BTreeMap<u64, Duration> = BTreeMap::new();
    let mut removed_since: BTreeMap<u64, Duration> = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            () = core.env.clock.sleep(pause) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        // A leader never demotes itself.
        if core.published.view().is_removed(core.me.node) && !is_joint(&core) {
            transfer_leadership(&core).await;
        }
        if !core.is_leader() {
            since.clear();
            removed_since.clear();
            continue;
        }
        let now = core.env.clock.monotonic();
        let mut members = member_states(&core);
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
        if let Some(change) = due {
            apply_change(&core, change).await;
        }
    }
}

/// Whether the membership is in joint consensus, the first of the two entries of a voter change.
fn is_joint(core: &Core) -> bool {
    core.metrics().membership_config.membership().get_joint_config().len() > 1
}

/// What this leader knows of each member.
fn member_states(core: &Core) -> BTreeMap<u64, MemberState> {
    let metrics = core.metrics();
    let membership = metrics.membership_config.membership().clone();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let last = metrics.last_log_index.unwrap_or(0);
    let view = core.published.view();
    let state = membership.nodes().map(|(id, info)| {
        let me = *id == core.me.member;
        let replicated = metrics.replication.as_ref().and_then(|all| all.get(id)).copied().flatten();
        let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(id)).cloned().flatten();
        let session = view.session_of(info.node);
        let state = MemberState {
            node: info.node,
            votes: voters.contains(id),
            caught_up: me || replicated.is_some_and(|at| at.index + MAX_PROMOTION_LAG >= last),
            unresponsive: if me { Some(Duration::ZERO) } else { heard.map(|heard| heard.elapsed()) },
            reachable: me || core.is_reachable(*id),
            registered: session.is_some_and(|session| registered_by(core, *id, session)),
            removed: view.is_removed(info.node).then_some(Duration::ZERO),
            left: if view.is_removed(info.node) {
                true
            } else if me {
                core.resigning.load(Ordering::Relaxed)
            } else {
                has_left(core, &view, *id, info.node)
            },
        };
        (*id, state)
    });
    state.collect()
}

/// Whether a member's process is the one that registered its node's session: the newest member of the
/// node, which started no later than the session.
fn registered_by(core: &Core, member: u64, session: Session) -> bool {
    let newest = core.transport.book().of_node(session.node);
    newest.is_some_and(|peer| peer.member == member && peer.epoch <= session.epoch.0)
}

/// Whether a later process of a member's node has registered as a different member.
fn is_replaced(core: &Core, view: &View, member: u64, node: NodeId) -> bool {
    let newest = core.transport.book().of_node(node).filter(|peer| peer.member != member);
    newest.zip(view.session_of(node)).is_some_and(|(peer, session)| peer.epoch <= session.epoch.0)
}

/// Whether a member's process was registered and no longer is.
fn has_left(core: &Core, view: &View, member: u64, node: NodeId) -> bool {
    let newest = core.transport.book().of_node(node).filter(|peer| peer.member == member);
    let ended = view.node(node).filter(|node| node.live.is_none());
    is_replaced(core, view, member, node)
        || newest.zip(ended).is_some_and(|(peer, node)| peer.epoch <= node.highest.0)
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
        // A concurrent join is also a change. The next round retries this one.
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_),
        ))) => tracing::debug!(?change, "another membership change is in progress"),
        Err(error) => tracing::warn!(%error, "membership change failed"),
    }
}

/// Transfers leadership to a live voter, preferably a healthy one with the longest log, and waits briefly.
/// Returns true if this member is not the leader afterwards.
pub(crate) async fn transfer_leadership(core: &Core) -> bool {
    let me = core.me.member;
    if !core.is_leader() {
        return true;
    }
    let members = member_states(core);
    let metrics = core.metrics();
    let log = |id: &u64| metrics.replication.as_ref().and_then(|all| all.get(id)).copied().flatten();
    let timeout = TRANSFER_TIMEOUT.max(core.settings.raft_heartbeat * 10);
    let is_alive =
        |state: &MemberState| state.unresponsive.is_some_and(|unresponsive| unresponsive < timeout);
    // Two leaving members would hand over to each other indefinitely.
    let is_able = |it: &MemberState| it.votes && !it.left && it.caught_up && is_alive(it);
    let view = core.published.view();
    let able = members.iter().filter(|(id, it)| **id != me && is_able(it));
    let Some(next) =
        able.map(|(id, _)| *id).max_by_key(|id| (view.set_aside(members[id].node).is_none(), log(id)))
    else {
        return false;
    };
    if let Err(error) = core.raft.trigger().transfer_leader(next).await {
        tracing::warn!(%error, "leadership transfer failed");
        return false;
    }
    core.env.timeout(timeout, core.leader_changes(Some(me))).await.is_some()
}

/// Whether the remaining members need this vote: it is one of at most two, or a joint configuration still
/// needs the old voters.
fn is_needed(core: &Core) -> bool {
    let (me, members) = (core.me.member, member_states(core));
    let voting = members.values().filter(|state| state.votes).count();
    let is_alive = |state: &MemberState| {
        state.unresponsive.is_none_or(|unresponsive| unresponsive < core.settings.evict_after)
    };
    let others_stay = members.iter().any(|(id, state)| *id != me && !state.left && is_alive(state));
    let votes = members.get(&me).is_some_and(|me| me.votes);
    votes && others_stay && (voting <= 2 || is_joint(core))
}

/// Delays shutdown briefly until the others no longer need this vote. `ended` means that the session is known
/// to be over, even if the local view lags.
pub(crate) async fn resign(core: &Core, ended: bool) {
    let (me, view) = (core.me, core.published.view());
    if *core.removed.borrow() || !is_needed(core) || !(ended || has_left(core, &view, me.member, me.node)) {
        return;
    }
    core.resigning.store(true, Ordering::Relaxed);
    let mut metrics = core.raft.metrics();
    let resigned = async {
        while is_needed(core) {
            // A leader never demotes itself, and its successor may only just have become a voter.
            transfer_leadership(core).await;
            if metrics.changed().await.is_err() {
                return;
            }
        }
    };
    // When a node moves to an empty directory, this member may hold the only copy of the log.
    let timeout =
        if is_replaced(core, &view, me.member, me.node) { REPLACED_RESIGN_TIMEOUT } else { RESIGN_TIMEOUT };
    if core.env.timeout(timeout, resigned).await.is_none() {
        tracing::warn!("stopping while still a voter; the remaining nodes will have no quorum");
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

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Duration = Duration::from_secs(5);

    fn member(node: u64, votes: bool) -> MemberState {
        let unresponsive = Some(Duration::ZERO);
        let reachable = false;
        MemberState {
            node: NodeId(node),
            votes,
            caught_up: true,
            unresponsive,
            reachable,
            registered: true,
            left: false,
            removed: None,
        }
    }

    fn unresponsive(state: MemberState, seconds: u64) -> MemberState {
        MemberState { unresponsive: Some(Duration::from_secs(seconds)), ..state }
    }

    fn next(members: &[(u64, MemberState)]) -> Option<Change> {
        plan(&members.iter().copied().collect(), 1, 3, SILENCE)
    }

    #[test]
    fn caught_up_learners_fill_voter_vacancies() {
        let lagging = MemberState { caught_up: false, ..member(2, false) };
        assert_eq!(next(&[(1, member(1, true)), (2, lagging)]), None);
        assert_eq!(next(&[(1, member(1, true)), (2, member(2, false))]), Some(Change::Promote(2)));
        let full = [(1, member(1, true)), (2, member(2, true)), (3, member(3, true))];
        assert_eq!(next(&[&full[..], &[(4, member(4, false))]].concat()), None);
    }

    #[test]
    fn a_removed_node_loses_its_vote_only_if_the_quorum_survives() {
        let step = |second, votes, seconds| {
            let removed = Some(Duration::from_secs(seconds));
            let third = MemberState { removed, left: true, registered: false, ..member(3, votes) };
            next(&[(1, member(1, true)), (2, second), (3, third)])
        };
        assert_eq!(step(member(2, true), true, 0), Some(Change::Demote(3)));
        assert_eq!(step(unresponsive(member(2, true), 2), true, 60), None);
        assert_eq!(step(member(2, true), false, 0), None, "it is not promoted again");
        assert_eq!(step(member(2, true), false, 1), Some(Change::Remove(3)));
    }

    #[test]
    fn the_second_voter_has_a_session() {
        let starting = MemberState { registered: false, ..member(2, false) };
        let two = [(1, member(1, true)), (2, starting)];
        assert_eq!(next(&two), None, "nobody would hear that it leaves");
        assert_eq!(next(&[&two[..], &[(3, member(3, true))]].concat()), Some(Change::Promote(2)));
    }

    #[test]
    fn second_voter_must_have_responded_recently() {
        let dead = unresponsive(member(2, false), 1);
        let leaving = MemberState { left: true, ..member(1, true) };
        for first in [member(1, true), leaving] {
            let members = [(1, first), (2, dead), (3, member(3, false))];
            assert_eq!(next(&members[..2]), None);
            assert_eq!(next(&members), Some(Change::Promote(3)));
        }
    }

    #[test]
    fn leaving_second_voter_is_demoted() {
        let leaving = |votes| MemberState { registered: false, left: true, ..member(2, votes) };
        assert_eq!(next(&[(1, member(1, true)), (2, leaving(true))]), Some(Change::Demote(2)));
        assert_eq!(next(&[(1, member(1, true)), (2, leaving(false))]), None, "nor does it vote again");
        assert_eq!(next(&[(1, member(1, true)), (2, unresponsive(leaving(true), 6))]), None, "too late");
        let three = [(1, member(1, true)), (2, leaving(true)), (3, member(3, true))];
        assert_eq!(next(&three), None, "two of three are a quorum, and it may come back");
    }

    #[test]
    fn leaving_sole_voter_promotes_a_learner() {
        let next = |members: [(u64, MemberState); 2]| plan(&members.into(), 1, 1, SILENCE);
        let leaving = MemberState { left: true, ..member(1, true) };
        assert_eq!(next([(1, member(1, true)), (2, member(2, false))]), None);
        assert_eq!(next([(1, leaving), (2, member(2, false))]), Some(Change::Promote(2)));
        assert_eq!(next([(1, leaving), (2, member(2, true))]), None, "it hands over now");
        assert_eq!(next([(1, member(1, true)), (2, member(2, true))]), Some(Change::Demote(2)));
    }

    #[test]
    fn live_learner_replaces_a_dead_voter() {
        let two = [(1, member(1, true)), (2, member(2, true))];
        let dead = unresponsive(member(3, true), 11);
        assert_eq!(next(&[&two[..], &[(3, dead)]].concat()), None);
        let with = [&two[..], &[(3, dead), (4, member(4, false))]].concat();
        assert_eq!(next(&with), Some(Change::Swap { out: 3, into: 4 }));
        let restarting = [&two[..], &[(3, unresponsive(member(3, true), 6)), (4, member(4, false))]].concat();
        assert_eq!(next(&restarting), None);
    }

    /// Cases: RFT-07.
    #[test]
    fn long_dead_learner_is_removed() {
        let full = [(1, member(1, true)), (2, member(2, true)), (3, member(3, true))];
        let with = |seconds| [&full[..], &[(4, unresponsive(member(4, false), seconds))]].concat();
        assert_eq!(next(&with(59)), None);
        assert_eq!(next(&with(60)), Some(Change::Remove(4)));
        let installing = MemberState { reachable: true, ..unresponsive(member(4, false), 60) };
        assert_eq!(next(&[&full[..], &[(4, installing)]].concat()), None);
        // A dead voter is not removed.
        let dead = [(1, member(1, true)), (2, member(2, true)), (3, unresponsive(member(3, true), 600))];
        assert_eq!(next(&dead), None);
    }

    #[test]
    fn leader_without_a_quorum_changes_nothing() {
        let cut_off = [member(2, true), member(3, true)].map(|state| unresponsive(state, 600));
        let members = [(1, member(1, true)), (2, cut_off[0]), (3, cut_off[1]), (4, member(4, false))];
        assert_eq!(next(&members), None);
        let healing = [members[0], (2, member(2, true)), members[2], members[3]];
        assert_eq!(next(&healing), Some(Change::Swap { out: 3, into: 4 }));
    }

    #[test]
    fn successor_replaces_a_lost_member_after_the_timeout() {
        let two = [(1, member(1, true)), (2, member(2, true))];
        let old = MemberState { registered: false, ..member(3, true) };
        let lost = |seconds| [&two[..], &[(3, unresponsive(old, seconds)), (9, member(3, false))]].concat();
        assert_eq!(next(&lost(1)), None);
        assert_eq!(next(&lost(6)), Some(Change::Replace { old: 3, new: 9 }));
    }

    #[test]
    fn lost_member_with_voting_successor_is_demoted_then_removed() {
        let two = [(1, member(1, true)), (2, member(2, true))];
        let old = |votes| MemberState { registered: false, ..unresponsive(member(3, votes), 6) };
        let both = |votes| [&two[..], &[(3, old(votes)), (9, member(3, true))]].concat();
        assert_eq!(next(&both(true)), Some(Change::Demote(3)));
        assert_eq!(next(&both(false)), Some(Change::Remove(3)));
    }

    /// Cases: ATT-24e.
    #[test]
    fn mistyped_node_id_removes_no_member() {
        let two = [(1, member(1, true)), (2, member(2, true))];
        let old = MemberState { registered: false, ..member(3, true) };
        // First the new process is unregistered. Then it is registered, but the old one is alive.
        let unregistered = MemberState { registered: false, ..member(3, false) };
        assert_eq!(next(&[&two[..], &[(3, unresponsive(old, 6)), (9, unregistered)]].concat()), None);
        assert_eq!(next(&[&two[..], &[(3, old), (9, member(3, false))]].concat()), None);
    }
}
