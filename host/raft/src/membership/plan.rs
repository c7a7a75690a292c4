//! Chooses the next change of the membership. Pure.

use headwater_node_metadata::NodeId;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

/// What the leader knows of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemberState<'a> {
    pub node: NodeId,
    /// Its node's zone, or empty if that is unknown.
    pub zone: &'a str,
    pub votes: bool,
    /// Its log has nearly caught up with the leader's.
    pub caught_up: bool,
    /// Time since its last Raft response; `None` if it never responded.
    pub unresponsive: Option<Duration>,
    /// It responds to other requests, for example while installing a snapshot.
    pub reachable: bool,
    /// Its node has no session, and it has not responded to any request for a minute.
    pub gone: bool,
    /// The process of this member is the registered session of its node.
    pub registered: bool,
    /// Its process no longer serves: its session has ended, or a later process of its node has registered as another
    /// member. The leader sets this for itself when it is stopping and needs a replacement voter.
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

    fn responded_within(&self, time: Duration) -> bool {
        self.unresponsive.is_some_and(|unresponsive| unresponsive < time)
    }

    fn responds(&self) -> bool {
        self.responded_within(RESPONSE_TIMEOUT)
    }

    /// Whether it would acknowledge an entry now.
    fn is_current(&self) -> bool {
        self.caught_up && self.responds()
    }

    fn stays(&self) -> bool {
        !self.left && !self.stopping
    }
}

pub(super) type MemberStates<'a> = BTreeMap<u64, MemberState<'a>>;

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
    /// Makes a voter a learner.
    Demote(u64),
    /// Removes a learner. It rejoins if it comes back, unless its node was removed.
    Remove(u64),
}

/// A member counts as responding if its last response is more recent than this.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// A dead voter keeps its vote for two eviction timeouts, but no longer than this, because a new node may be waiting to
/// take it.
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
    let planner = Planner { members, me, evict_after };
    // A leader without a quorum may be the one that is partitioned. It proposes nothing, because the change could
    // still apply after the partition heals.
    if !has_majority(planner.members, |voter| planner.is_alive(voter)) {
        return None;
    }
    let urgent = plan_removal(members, me)
        .or_else(|| planner.pass_to_successor())
        .or_else(|| planner.keep_quorum_after_stop());
    // The only voter can be demoted only after another is promoted.
    let wanted = if members.get(&me).is_some_and(|me| me.left) { voters.max(2) } else { voters };
    let restart_grace = evict_after.saturating_mul(2).min(MAX_RESTART_GRACE);
    urgent.or_else(|| match count_voters(members, |_| true).cmp(&wanted) {
        Ordering::Less => planner.fill_vacancy().or_else(|| planner.remove_dead_learner()),
        Ordering::Greater => planner.demote_surplus(),
        Ordering::Equal => plan_swap(members, me, restart_grace).or_else(|| planner.remove_dead_learner()),
    })
}

pub(super) fn count_voters(members: &MemberStates<'_>, matches: impl Fn(&MemberState<'_>) -> bool) -> usize {
    members.values().filter(|state| state.votes && matches(state)).count()
}

fn has_majority(members: &MemberStates<'_>, matches: impl Fn(&MemberState<'_>) -> bool) -> bool {
    count_voters(members, matches) * 2 > count_voters(members, |_| true)
}

/// Whether so many voters are gone that the others only just form a quorum, which one more stop would break.
pub(super) fn gone_voters_prevent_a_stop(members: &MemberStates<'_>) -> bool {
    let all = count_voters(members, |_| true);
    let present = count_voters(members, |voter| !voter.gone);
    present < all && present == all / 2 + 1
}

/// The inputs of the rules.
struct Planner<'a> {
    members: &'a MemberStates<'a>,
    me: u64,
    evict_after: Duration,
}

impl Planner<'_> {
    fn others(&self) -> impl Iterator<Item = (u64, &MemberState<'_>)> {
        self.members.iter().map(|(id, state)| (*id, state)).filter(|(id, _)| *id != self.me)
    }

    fn is_alive(&self, member: &MemberState<'_>) -> bool {
        member.responded_within(self.evict_after)
    }

    fn may_get_vote(&self, member: &MemberState<'_>) -> bool {
        member.caught_up && self.is_alive(member) && !member.left
    }

    /// A node has several members after a start with an empty directory. The registered one replaces the others.
    fn pass_to_successor(&self) -> Option<Change> {
        let mut successors = self.members.iter().filter(|(_, it)| it.registered && self.may_get_vote(it));
        successors.find_map(|(&new, successor)| {
            let mut predecessors = self.others().filter(|(id, it)| *id != new && it.node == successor.node);
            predecessors.find_map(|(old, _)| self.succeed(old, new))
        })
    }

    fn succeed(&self, old: u64, new: u64) -> Option<Change> {
        let predecessor = &self.members[&old];
        let successor = &self.members[&new];
        let is_dead = predecessor.is_silent_for(self.evict_after);
        let can_commit = successor.is_current() && has_majority(self.members, |voter| voter.responds());
        let waits_to_exit = predecessor.left && predecessor.responds() && can_commit;
        match (predecessor.votes, successor.votes) {
            (false, _) => is_dead.then_some(Change::Remove(old)),
            // Raft cannot remove a voter directly.
            (true, true) => (is_dead || waits_to_exit).then_some(Change::Demote(old)),
            (true, false) if is_dead => Some(Change::Replace { old, new }),
            // Keep the predecessor as a learner, so that it still receives this change and knows that it may exit.
            (true, false) => waits_to_exit.then_some(Change::Swap { out: old, into: new }),
        }
    }

    /// A voter that stops usually keeps its vote, because it may return. These are the exceptions.
    fn keep_quorum_after_stop(&self) -> Option<Change> {
        let is_leaving = |it: &MemberState<'_>| it.left && !it.gone && self.is_alive(it);
        let mut voters = self.others().filter(|(_, it)| it.votes);
        if count_voters(self.members, |_| true) == 2 {
            return voters.find(|(_, it)| is_leaving(it)).map(|(id, _)| Change::Demote(id));
        }
        // Demote a gone voter only once another voter stops. Until then it could return, and restore the quorum after
        // a crash.
        let has_stopping_voter = count_voters(self.members, |it| is_leaving(it) && it.stopping) > 0;
        let is_due = has_stopping_voter
            && gone_voters_prevent_a_stop(self.members)
            && has_majority(self.members, |voter| !voter.gone && voter.responds());
        voters.find(|(_, it)| is_due && it.gone).map(|(id, _)| Change::Demote(id))
    }

    fn fill_vacancy(&self) -> Option<Change> {
        let is_second_voter = count_voters(self.members, |_| true) == 1;
        let is_fit = |learner: &MemberState<'_>| {
            // Two voters can commit only together. The second must have a session, because the end of that session is
            // how the leader learns to demote it in time.
            let is_dependable = learner.registered && learner.responds();
            self.may_get_vote(learner) && learner.stays() && (is_dependable || !is_second_voter)
        };
        best_learner(self.members, None, is_fit).map(Change::Promote)
    }

    /// Prefers a voter that leaves or is dead, and then the zone with the most voters.
    fn demote_surplus(&self) -> Option<Change> {
        let rank =
            |it: &MemberState<'_>| (!it.stays() || !self.is_alive(it), voters_in(self.members, it.zone));
        let voters = self.others().filter(|(_, it)| it.votes);
        voters.max_by_key(|(_, it)| rank(it)).map(|(id, _)| Change::Demote(id))
    }

    fn remove_dead_learner(&self) -> Option<Change> {
        let timeout = self.evict_after * LEARNER_REMOVAL_FACTOR;
        let dead = self.others().find(|(_, it)| !it.votes && !it.reachable && it.is_silent_for(timeout));
        dead.map(|(id, _)| Change::Remove(id))
    }
}

/// Whether a vote should move between zones that have these numbers of voters.
pub(super) fn is_better_spread(from: usize, to: usize) -> bool {
    from > to + 1
}

fn voters_in(members: &MemberStates<'_>, zone: &str) -> usize {
    count_voters(members, |voter| voter.zone == zone)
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
    // A change that the voters cannot commit would block the log.
    if !has_majority(members, |voter| voter.responds()) {
        return None;
    }
    replace_stopping_voter(members, me)
        .or_else(|| replace_dead_voter(members, me, grace))
        .or_else(|| improve_spread(members, me))
}

fn replace_stopping_voter(members: &MemberStates<'_>, me: u64) -> Option<Change> {
    for (id, voter) in other_voters(members, me) {
        // A new data directory of the same node takes the vote in `pass_to_successor`.
        if voter.stopping
            && let Some(into) =
                replacement(members, voter, |learner| learner.registered && learner.node != voter.node)
        {
            return Some(Change::Swap { out: id, into });
        }
    }
    None
}

fn replace_dead_voter(members: &MemberStates<'_>, me: u64, grace: Duration) -> Option<Change> {
    for (id, voter) in other_voters(members, me) {
        if voter.is_silent_for(grace)
            && let Some(into) = replacement(members, voter, |_| true)
        {
            return Some(Change::Swap { out: id, into });
        }
    }
    None
}

/// Moves a vote out of the zone with the most voters, preferably that of a voter that lags.
fn improve_spread(members: &MemberStates<'_>, me: u64) -> Option<Change> {
    let (out, voter) = other_voters(members, me)
        .max_by_key(|(_, voter)| (voters_in(members, voter.zone), !voter.is_current()))?;
    let into = replacement(members, voter, |learner| {
        let node_has_vote = members.values().any(|member| member.votes && member.node == learner.node);
        let is_better = is_better_spread(voters_in(members, voter.zone), voters_in(members, learner.zone));
        is_better && learner.registered && !learner.set_aside && !node_has_vote
    })?;
    Some(Change::Swap { out, into })
}

fn other_voters<'a>(
    members: &'a MemberStates<'a>,
    me: u64,
) -> impl Iterator<Item = (u64, &'a MemberState<'a>)> {
    members.iter().filter(move |(id, member)| member.votes && **id != me).map(|(id, member)| (*id, member))
}

/// The best of the learners that can take the vote of `voter` now, and that a rule allows.
fn replacement(
    members: &MemberStates<'_>,
    voter: &MemberState<'_>,
    is_allowed: impl Fn(&MemberState<'_>) -> bool,
) -> Option<u64> {
    best_learner(members, Some(voter), |learner| {
        learner.is_current() && learner.stays() && is_allowed(learner)
    })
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
