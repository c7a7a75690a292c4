//! The state of the votes of nodes that have started, for readiness and diagnosis.

use super::plan::is_better_spread;
use super::{is_leaving, list};
use crate::Metadata;
use crate::core::Core;
use crate::dir::Member;
use crate::quorum::if_unreachable;
use futures_util::future::join_all;
use headwater_node_metadata::{Node, NodeId};
use std::collections::BTreeSet;
use std::time::Duration;

/// A change of voters that must complete before another node may stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PendingVote {
    /// An earlier data directory of this node still counts as a voter, or the change has only begun.
    Handover,
    /// This member is a learner, and there are fewer voters than it is configured for.
    Vacancy,
    /// This member is a learner, and a voter is dead or stopping, or another zone has too many voters.
    Swap,
}

/// Voters whose node has since started with another data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostVoters {
    nodes: BTreeSet<NodeId>,
    prevent_quorum: bool,
}

impl LostVoters {
    /// `configs` are the sets of voters that each need a majority: two during a change, otherwise one.
    pub fn new(lost: &[Member], configs: &[BTreeSet<u64>]) -> LostVoters {
        let lacks_majority = |voters: &BTreeSet<u64>| {
            let lost = lost.iter().filter(|voter| voters.contains(&voter.member)).count();
            lost > 0 && lost * 2 >= voters.len()
        };
        LostVoters {
            nodes: lost.iter().map(|voter| voter.node).collect(),
            prevent_quorum: configs.iter().any(lacks_majority),
        }
    }

    /// The nodes of these voters.
    pub fn nodes(&self) -> &BTreeSet<NodeId> {
        &self.nodes
    }

    /// Whether the remaining voters are too few ever to form a quorum.
    pub fn prevent_quorum(&self) -> bool {
        self.prevent_quorum
    }
}

impl Metadata {
    /// The change of voters that this member waits for, if any.
    pub fn pending_vote(&self) -> Option<PendingVote> {
        let me = self.core.me;
        let config = self.core.metrics().membership_config;
        let membership = config.membership();
        let is_predecessor =
            |id: u64| id != me.member && membership.get_node(&id).is_some_and(|info| info.node == me.node);
        let votes_in = |voters: Option<&BTreeSet<u64>>| voters.is_some_and(|ids| ids.contains(&me.member));
        let old = membership.get_joint_config().first();
        let new = membership.get_joint_config().last();
        if membership.voter_ids().any(is_predecessor) || (votes_in(new) && !votes_in(old)) {
            return Some(PendingVote::Handover);
        }
        if votes_in(new) {
            return None;
        }
        if new.is_some_and(|voters| voters.len() < self.core.settings.voters) {
            return Some(PendingVote::Vacancy);
        }
        let is_swap_due = has_absent_voter(&self.core) || would_improve_spread(&self.core);
        (is_swap_due && self.core.has_quorum()).then_some(PendingVote::Swap)
    }

    /// Finds the voters that have been superseded by another data directory and do not respond.
    pub async fn lost_voters(&self) -> LostVoters {
        let core = &self.core;
        let config = self.core.metrics().membership_config;
        let (voters, _) = list(core);
        let superseded = voters.into_iter().filter(|voter| {
            core.transport.book().of_node(voter.node).is_some_and(|peer| peer.member != voter.member)
        });
        let probes = superseded.map(|voter| async move { if_unreachable(core, voter).await.map(|_| voter) });
        let lost: Vec<Member> = join_all(probes).await.into_iter().flatten().collect();
        LostVoters::new(&lost, config.membership().get_joint_config())
    }
}

/// Whether some voter is stopping, or seems to be dead. A voter that has never responded counts as dead, because this
/// process has contacted each registered one at startup.
fn has_absent_voter(core: &Core) -> bool {
    let view = core.published.view();
    let (voters, _) = list(core);
    let is_present = |voter: &Member| {
        view.session_of(voter.node).is_some_and(|session| core.health.unreachable_for(session).is_none())
            && !is_leaving(&view, voter.node)
            && core.client.responded_within(voter.member, Duration::MAX)
    };
    voters.iter().any(|voter| voter.node != core.me.node && !is_present(voter))
}

/// Whether the voters would be spread better over the zones with this learner among them.
fn would_improve_spread(core: &Core) -> bool {
    let view = core.published.view();
    let (voters, _) = list(core);
    let zone = |node| view.node(node).map_or("", Node::zone);
    let voters_beside = |node| voters.iter().filter(|voter| zone(voter.node) == zone(node)).count();
    let own = voters_beside(core.me.node);
    view.set_aside(core.me.node).is_none()
        && voters.iter().any(|voter| is_better_spread(voters_beside(voter.node), own))
}
