//! Calls the active policy and interprets its verdict. Shared by apply, proposers and planners.

use super::{Decision, OnFailure, PlaceRequest, Trigger, Verdict, clean_reason};
use crate::command::Command;
use crate::least_ratio;
use crate::model::*;
use crate::placement::{Candidate, Chosen, Placement, Subject};
use crate::records::{Needs, Policy};
use crate::state::State;
use crate::version::V15;
use std::collections::BTreeMap;
use std::sync::Arc;

impl State {
    /// The policy that places streams, or `None` for the native rule. At cluster version 14, the native rule
    /// also decides while engines differ.
    pub fn asked_policy(&self) -> Option<&Policy> {
        let policy = self.policy(self.active_policy().policy);
        policy.filter(|_| self.version >= V15 || self.common_engine().is_some())
    }

    /// The candidates as the active policy sees them, in id order.
    pub fn choices(&self) -> Vec<Candidate> {
        self.candidates(self.asked_policy().map_or_else(Needs::default, |policy| policy.needs))
    }

    /// The candidate that would get the stream if `proposer` placed it. `None` if there is none or the policy
    /// refuses.
    pub fn choose(
        &self,
        placement: &dyn Placement,
        proposer: NodeId,
        stream: &Stream,
        candidates: &[Candidate],
    ) -> Option<Chosen> {
        let Decision { node, by, failed, .. } =
            self.decide(placement, proposer, stream, candidates, self.trigger_for(stream));
        Some(Chosen { node: node?, by, failed })
    }

    /// The stream as a policy sees it.
    pub fn subject(&self, needs: Needs, proposer: NodeId, stream: &Stream) -> Subject {
        let labelled = self.node(proposer).filter(|_| needs.labels);
        Subject {
            id: stream.id,
            name: stream.name.clone(),
            content_type: stream.content_type.clone(),
            proposer,
            proposer_labels: labelled.map_or_else(BTreeMap::new, |node| (*node.labels).clone()),
        }
    }
}

#[doc(hidden)]
impl State {
    /// Chooses among `candidates` or refuses.
    pub fn decide(
        &self,
        placement: &dyn Placement,
        proposer: NodeId,
        stream: &Stream,
        candidates: &[Candidate],
        trigger: Trigger,
    ) -> Decision {
        let decision =
            |node, by, failed, reason: &str| Decision { node, by, failed, reason: clean_reason(reason) };
        let native =
            |failed, reason: &str| decision(least_ratio::choose(candidates), Digest::BUILTIN, failed, reason);
        if candidates.is_empty() {
            return native(false, "no node accepts streams");
        }
        let Some(&Policy { digest: policy, needs, .. }) = self.asked_policy() else {
            return native(false, "");
        };
        if self.active.is_suspended() {
            placement.suspended(policy);
            return native(true, "the policy is suspended after repeated failures");
        }
        let (settings, subject) = (self.policy_settings(), &mut self.subject(needs, proposer, stream));
        if settings.can_refuse {
            // The spelling of a name from version 14 must not evade a rule.
            subject.name = crate::canonical_name(&stream.name).into();
        }
        let (config, previous) = (&settings.config, stream.ownership.last_node());
        let failure = match placement.decide(&PlaceRequest {
            policy,
            config,
            subject,
            candidates,
            previous,
            trigger,
        }) {
            Verdict::Node(node, reason) if candidates.iter().any(|it| it.id == node) => {
                return decision(Some(node), policy, false, &reason);
            }
            Verdict::NoPreference(reason) => return native(false, &reason),
            Verdict::Refuse(reason) if self.is_enforced() => {
                return decision(
                    None,
                    policy,
                    false,
                    if reason.is_empty() { "no reason given" } else { &reason },
                );
            }
            Verdict::Node(node, _) => {
                placement.not_a_candidate(policy, node);
                format!("the policy failed: node {node} is not a candidate")
            }
            Verdict::Refuse(_) => "the policy failed: it was activated without refusals".to_owned(),
            Verdict::Fault(message) if message.is_empty() => "the policy failed".to_owned(),
            Verdict::Fault(message) => format!("the policy failed: {message}"),
        };
        match settings.on_failure {
            OnFailure::Fallback => native(true, &failure),
            OnFailure::Refuse => decision(None, policy, true, &failure),
        }
    }

    /// Checks whether `node` may own the stream, even if it is not a candidate. The error is the reason.
    pub fn permits(&self, placement: &dyn Placement, stream: &Stream, node: NodeId) -> Result<(), Arc<str>> {
        if !self.is_enforced() {
            return Ok(());
        }
        let decision = self.check(placement, stream, node);
        decision.node.map(drop).ok_or(decision.reason)
    }

    fn check(&self, placement: &dyn Placement, stream: &Stream, node: NodeId) -> Decision {
        let needs = self.asked_policy().map_or_else(Needs::default, |policy| policy.needs);
        let mut candidate = self.node(node).map(|node| self.candidate(node, needs));
        if let Some(candidate) = &mut candidate {
            candidate.slots = candidate.slots.max(1);
            // A stream must not count against itself under a policy that limits streams per node.
            let counted = matches!(stream.ownership, Ownership::Placed(_) | Ownership::Opened(_));
            if counted && stream.ownership.last_node() == Some(node) {
                candidate.assigned = candidate.assigned.saturating_sub(1);
            }
        }
        self.decide(placement, node, stream, candidate.as_slice(), Trigger::Check)
    }

    /// Whether a placement or pending transfer was checked against the current constraints, or needs no check.
    pub fn is_approved(&self, stream: StreamId, node: NodeId) -> bool {
        !self.is_enforced() || self.approvals.get(&stream) == Some(&node)
    }

    /// The streams whose last placement was refused.
    pub fn refused(&self) -> impl ExactSizeIterator<Item = StreamId> {
        self.derived.refused.iter().copied()
    }

    /// Why the stream would need a decision now.
    pub fn trigger_for(&self, stream: &Stream) -> Trigger {
        let Some(previous) = stream.ownership.last_node() else {
            return if stream.epoch == StreamEpoch(0) { Trigger::FirstUse } else { Trigger::Revival };
        };
        let Some((node, live)) = self.node(previous).and_then(|node| Some((node, node.live.as_ref()?)))
        else {
            return Trigger::Failover;
        };
        match stream.ownership {
            _ if live.leaving => Trigger::Shutdown,
            _ if node.draining => Trigger::Drain,
            Ownership::Placed(_) | Ownership::Opened(_) => Trigger::Rebalance,
            Ownership::Unplaced | Ownership::Closed(_) | Ownership::Refused(_) => Trigger::Revival,
        }
    }

    /// The node of a placement that stands if the policy permits it.
    pub(crate) fn incumbent(&self, stream: &Stream) -> Option<NodeId> {
        match stream.ownership {
            Ownership::Placed(node) if self.placement_holds(node) => Some(node),
            _ => None,
        }
    }

    /// The decision of a `Place` command.
    pub(crate) fn decide_placement(
        &self,
        placement: &dyn Placement,
        proposer: NodeId,
        stream: &Stream,
        candidates: &[Candidate],
    ) -> Decision {
        let kept = self.incumbent(stream).map(|node| self.check(placement, stream, node));
        kept.filter(|decision| decision.node.is_some())
            .unwrap_or_else(|| self.decide(placement, proposer, stream, candidates, self.trigger_for(stream)))
    }

    /// Whether replicas could disagree about the policy's result, so that only the proposer runs it.
    pub fn proposer_decides(&self) -> bool {
        self.asked_policy().is_some() && (self.common_engine().is_none() || self.deployment.diverged)
    }

    /// Runs the policy for each `Place` that needs it, and replaces the command with `PlaceDecided`.
    pub fn attach_decisions(&self, placement: &dyn Placement, proposer: NodeId, commands: &mut [Command]) {
        let mut candidates = self.choices();
        for command in commands {
            let Command::Place { stream: id } = *command else { continue };
            let Some(stream) = self.stream(id).filter(|stream| !stream.deleted) else { continue };
            let incumbent = self.incumbent(stream);
            let placed = incumbent.is_some_and(|node| self.is_approved(id, node));
            if placed || matches!(stream.ownership, Ownership::Opened(_)) {
                continue;
            }
            let decision = self.decide_placement(placement, proposer, stream, &candidates);
            let gains = decision.node.filter(|node| Some(*node) != incumbent);
            candidates.iter_mut().filter(|it| Some(it.id) == gains).for_each(Candidate::take);
            *command = Command::PlaceDecided { stream: id, basis: self.constraints_index(), decision };
        }
    }

    /// The command for a transfer that was checked against this state, or forced.
    pub fn transfer_command(
        &self,
        stream: &Stream,
        target: NodeId,
        trigger: Trigger,
        reason: impl AsRef<str>,
    ) -> Command {
        let (stream, epoch) = (stream.id, stream.epoch);
        if self.version < V15 {
            return Command::Transfer { stream, epoch, target };
        }
        let (basis, reason) = (self.constraints_index(), clean_reason(reason.as_ref()));
        Command::TransferChecked { stream, epoch, target, basis, trigger, reason }
    }

    /// The command with which a node opens a stream that this state lets it open.
    pub fn open_command(&self, stream: StreamId, epoch: StreamEpoch) -> Command {
        match self.is_enforced() {
            true => Command::OpenChecked { stream, epoch, basis: self.constraints_index() },
            false => Command::Open { stream, epoch },
        }
    }
}

impl Ownership {
    /// The node that has the stream or had it last.
    #[doc(hidden)]
    pub fn last_node(self) -> Option<NodeId> {
        match self {
            Ownership::Unplaced => None,
            Ownership::Placed(node) | Ownership::Closed(node) => Some(node),
            Ownership::Opened(session) => Some(session.node),
            Ownership::Refused(previous) => previous,
        }
    }
}
