//! Chooses the next change of the membership. Pure.

use headwater_metadata::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// What the leader knows of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemberState<'a> {
    pub node: NodeId,
    /// Empty if it is unknown.
    pub zone: &'a str,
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
    /// Its process has announced that it stops.
    pub stopping: bool,
    pub set_aside: bool,
    /// How long this leader has known that an operator removed its node. Implies `left`.
    pub removed: Option<Duration>,
}

impl MemberState<'_> {
    fn is_silent_for(&self, time: Duration) -> bool {
        self.unresponsive.is_some_and(|unresponsive| unresponsive >= time)
    }

    fn responds(&self) -> bool {
        self.unresponsive.is_some_and(|unresponsive| unresponsive < RESPONSE_TIMEOUT)
    }

    /// Whether it would acknowledge an entry now.
    fn is_current(&self) -> bool {
        self.caught_up && self.responds()
    }

    fn stays(&self) -> bool {
        !self.left && !self.stopping
    }
}

type MemberStates<'a> = BTreeMap<u64, MemberState<'a>>;

/// A change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Completes an interrupted joint configuration, which also needs a quorum of the old voters.
    Finish,
    /// Makes a learner a voter.
    Promote(u64),
    /// Swaps a voter with a learner.
    Swap { out: u64, into: u64 },
    /// Promotes the successor of a lost member and removes the old member.
    Replace { old: u64, new: u64 },
    /// Makes a voter a learner: there are too many, one of two is leaving, its node was removed, or its
    /// successor already votes.
    Demote(u64),
    /// Removes a learner. It rejoins if it comes back, unless its node was removed.
    Remove(u64),
}

/// A member counts as responding if its last response is more recent than this.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// A dead voter keeps its vote for two eviction timeouts, but no longer than this. A new node waits for that vote.
pub const MAX_RESTART_GRACE: Duration = Duration::from_secs(10);
/// A learner is removed after this many eviction timeouts without a response.
const LEARNER_REMOVAL_FACTOR: u32 = 12;
/// Replication to a removed node continues this long, so that it can apply its own removal.
const REMOVAL_GRACE: Duration = Duration::from_secs(1);

/// Chooses the next change, if one is due. Never changes `me`.
pub(crate) fn plan(
    members: &MemberStates<'_>,
    me: u64,
    voters: usize,
    evict_after: Duration,
) -> Option<Change> {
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
            *id != new && **id != me && state.node == successor.node && state.is_silent_for(evict_after)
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
    let fit = |state: &MemberState| {
        ready(state) && state.stays() && (voting > 1 || (state.registered && state.responds()))
    };
    // The only voter can be demoted only after another is promoted.
    let voters = if members.get(&me).is_some_and(|me| me.left) { voters.max(2) } else { voters };
    if voting < voters {
        return best_learner(members, None, fit).map(Change::Promote);
    }
    if voting > voters {
        let others = members.iter().filter(|(id, state)| state.votes && **id != me);
        let out = others.max_by_key(|(_, it)| (!it.stays() || !is_alive(it), voters_in(members, it.zone)));
        return out.map(|(id, _)| Change::Demote(*id));
    }
    if let Some(swap) = plan_swap(members, me, evict_after.saturating_mul(2).min(MAX_RESTART_GRACE)) {
        return Some(swap);
    }
    let is_gone = |state: &MemberState| {
        !state.votes && !state.reachable && state.is_silent_for(evict_after * LEARNER_REMOVAL_FACTOR)
    };
    let gone = members.iter().find(|(id, state)| **id != me && is_gone(state));
    gone.map(|(id, _)| Change::Remove(*id))
}

/// Whether a vote should move between zones that have these numbers of voters.
pub(super) fn is_better_spread(from: usize, to: usize) -> bool {
    from > to + 1
}

fn voters_in(members: &MemberStates<'_>, zone: &str) -> usize {
    members.values().filter(|state| state.votes && state.zone == zone).count()
}

/// The learner to give a vote to: a healthy one in the zone with the fewest voters, and preferably in that of the
/// voter that it replaces.
fn best_learner(
    members: &MemberStates<'_>,
    replaced: Option<&MemberState<'_>>,
    is_fit: impl Fn(&MemberState<'_>) -> bool,
) -> Option<u64> {
    let rank = |learner: &MemberState| {
        let is_same_zone = replaced.is_some_and(|voter| voter.zone == learner.zone);
        let remaining_voters = voters_in(members, learner.zone) - usize::from(is_same_zone);
        (!learner.registered, learner.set_aside, remaining_voters, !is_same_zone)
    };
    let learners = members.iter().filter(|(_, state)| !state.votes && is_fit(state));
    learners.min_by_key(|(_, state)| rank(state)).map(|(id, _)| *id)
}

/// Passes the vote of a member that stops or is dead to a learner, or else improves the spread over zones. A dead
/// voter has `grace` to restart.
fn plan_swap(members: &MemberStates<'_>, me: u64, grace: Duration) -> Option<Change> {
    let voters = || members.iter().filter(|(_, state)| state.votes);
    // A change that the voters cannot commit would block the log.
    if voters().filter(|(_, state)| state.responds()).count() * 2 <= voters().count() {
        return None;
    }
    let swap = |(out, voter): (&u64, &MemberState), may_succeed: &dyn Fn(&MemberState) -> bool| {
        let is_fit = |learner: &MemberState| learner.is_current() && learner.stays() && may_succeed(learner);
        Some(Change::Swap { out: *out, into: best_learner(members, Some(voter), is_fit)? })
    };
    let others = || voters().filter(|(id, _)| **id != me);
    // A new data directory of the same node takes the vote by `Change::Replace`.
    let for_stopping = others().filter(|(_, voter)| voter.stopping).find_map(|(id, voter)| {
        swap((id, voter), &|learner| learner.registered && learner.node != voter.node)
    });
    let for_dead =
        || others().filter(|(_, voter)| voter.is_silent_for(grace)).find_map(|it| swap(it, &|_| true));
    let for_spread = || {
        let (id, voter) = others().max_by_key(|(_, it)| (voters_in(members, it.zone), !it.is_current()))?;
        swap((id, voter), &|learner| {
            let has_voter = voters().any(|(_, voter)| voter.node == learner.node);
            let is_better =
                is_better_spread(voters_in(members, voter.zone), voters_in(members, learner.zone));
            is_better && learner.registered && !learner.set_aside && !has_voter
        })
    };
    for_stopping.or_else(for_dead).or_else(for_spread)
}

/// The next step for a member of a removed node. It keeps its vote while the other voters need it, because a
/// change that they cannot commit would block the log.
fn plan_removal(members: &MemberStates<'_>, me: u64) -> Option<Change> {
    let has_quorum_without = |out: u64| {
        let voters = members.iter().filter(|(id, state)| state.votes && **id != out);
        voters.clone().filter(|(_, state)| state.is_current()).count() * 2 > voters.count()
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

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
