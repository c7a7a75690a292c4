//! Calls the active policy and interprets its verdict. Shared by apply, proposers and planners.

use super::{
    Context, Decision, DecisionExtension, Member, OUT_OF_FUEL, OnFailure, POLICY_FAILED, PlaceRequest,
    PlacementCause, Trigger, Verdict, clean_reason,
};
use crate::command::Command;
use crate::least_ratio;
use crate::model::*;
use crate::placement::{Candidate, Chosen, Placement, Subject};
use crate::records::{Needs, Policy};
use crate::state::State;
use crate::version::{V15, V16};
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
            labels: self.labels_of(stream),
        }
    }
}

impl State {
    /// Chooses among `candidates` or refuses, with the context that the replicated state gives.
    pub fn decide(
        &self,
        placement: &dyn Placement,
        proposer: NodeId,
        stream: &Stream,
        candidates: &[Candidate],
        trigger: Trigger,
    ) -> Decision {
        match self.context(placement, stream) {
            Ok(context) => self.decide_with(placement, proposer, stream, candidates, trigger, &context),
            Err(verdict) => self.interpret(placement, verdict, candidates),
        }
    }

    /// Like [`State::decide`], with the caller's context. A stream joins its group on a candidate that the policy
    /// permits, except in a rebalance, where the policy chooses for the whole group.
    pub fn decide_with(
        &self,
        placement: &dyn Placement,
        proposer: NodeId,
        stream: &Stream,
        candidates: &[Candidate],
        trigger: Trigger,
        context: &Context,
    ) -> Decision {
        if let Some(group) = context.group.as_ref().filter(|_| trigger.follows_group()) {
            // If the home is no longer permitted, some of the group may have left it already.
            let others = self.groups.nodes(&group.prefix).map(|(node, _)| node);
            let homes = group.home.into_iter().chain(others.filter(|node| Some(*node) != group.home));
            for home in homes.filter(|home| candidates.iter().any(|it| it.id == *home)) {
                match self.check(placement, stream, home, context) {
                    Decision { node: None, .. } => {}
                    decision if decision.failed => return decision,
                    _ => return self.joining(home, &group.prefix),
                }
            }
        }
        self.call(placement, proposer, stream, candidates, trigger, context)
    }

    /// The decision to place a stream with its group.
    pub(crate) fn joining(&self, home: NodeId, prefix: &str) -> Decision {
        decision(Some(home), self.active.policy, false, &super::context::reason(prefix))
    }

    fn call(
        &self,
        placement: &dyn Placement,
        proposer: NodeId,
        stream: &Stream,
        candidates: &[Candidate],
        trigger: Trigger,
        context: &Context,
    ) -> Decision {
        if candidates.is_empty() {
            return native(candidates, false, "no node accepts streams");
        }
        let Some(&Policy { digest: policy, needs, .. }) = self.asked_policy() else {
            return native(candidates, false, "");
        };
        if self.active.is_suspended() {
            placement.observer().suspended(policy);
            return native(candidates, true, "the policy is suspended after repeated failures");
        }

        let settings = self.policy_settings();
        let subject = &mut self.subject(needs, proposer, stream);
        if settings.sees_canonical_names() {
            // The spelling of a name from version 14 must not evade a rule.
            subject.name = crate::canonical_name(&stream.name).into();
        }
        let config = &settings.config;
        let previous = stream.ownership.last_node();
        let context = self.inputs(placement).any().then_some(context);
        let request = PlaceRequest { policy, config, subject, candidates, previous, trigger, context };
        self.interpret(placement, placement.decide(&request), candidates)
    }

    /// Validates a verdict of the active policy and applies its fallback.
    fn interpret(&self, placement: &dyn Placement, verdict: Verdict, candidates: &[Candidate]) -> Decision {
        let policy = self.active.policy;
        let failure = match verdict {
            Verdict::Node(node, reason) if candidates.iter().any(|it| it.id == node) => {
                return decision(Some(node), policy, false, &reason);
            }
            Verdict::NoPreference(reason) => return native(candidates, false, &reason),
            Verdict::Refuse(reason) if self.is_enforced() => {
                return decision(
                    None,
                    policy,
                    false,
                    if reason.is_empty() { "no reason given" } else { &reason },
                );
            }
            Verdict::Node(node, _) => {
                placement.observer().not_a_candidate(policy, node);
                format!("{POLICY_FAILED}: node {node} is not a candidate")
            }
            Verdict::Refuse(_) => format!("{POLICY_FAILED}: it was activated without refusals"),
            Verdict::Fault(message) if message.is_empty() => POLICY_FAILED.to_owned(),
            Verdict::Fault(message) if self.version() < V16 && message.starts_with(OUT_OF_FUEL) => {
                format!("{POLICY_FAILED}: {OUT_OF_FUEL}")
            }
            Verdict::Fault(message) => format!("{POLICY_FAILED}: {message}"),
        };

        match self.policy_settings().on_failure {
            OnFailure::Fallback => native(candidates, true, &failure),
            OnFailure::Refuse => decision(None, policy, true, &failure),
        }
    }

    /// Checks whether `node` may own the stream, even if it is not a candidate. The error is the reason.
    pub fn permits(&self, placement: &dyn Placement, stream: &Stream, node: NodeId) -> Result<(), Arc<str>> {
        if !self.is_enforced() {
            return Ok(());
        }
        let decision = self.offer(placement, stream, node);
        decision.node.map(drop).ok_or(decision.reason)
    }

    /// What the policy decides if `node` is the only candidate.
    pub fn offer(&self, placement: &dyn Placement, stream: &Stream, node: NodeId) -> Decision {
        match self.context(placement, stream) {
            Ok(context) => self.check(placement, stream, node, &context),
            Err(verdict) => self.interpret(placement, verdict, self.only(stream, node).as_slice()),
        }
    }

    fn check(&self, placement: &dyn Placement, stream: &Stream, node: NodeId, context: &Context) -> Decision {
        self.call(placement, node, stream, self.only(stream, node).as_slice(), Trigger::Check, context)
    }

    /// A node as the only candidate of a check.
    fn only(&self, stream: &Stream, node: NodeId) -> Option<Candidate> {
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
        candidate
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
            _ if node.empties() => Trigger::Drain,
            Ownership::Placed(_) | Ownership::Opened(_) => Trigger::Rebalance,
            Ownership::Unplaced | Ownership::Released(_) | Ownership::Refused(_) => Trigger::Revival,
        }
    }

    /// The node of a placement that stands if the policy permits it.
    pub(crate) fn incumbent(&self, stream: &Stream) -> Option<NodeId> {
        match stream.ownership {
            Ownership::Placed(node) if self.placement_holds(node) => Some(node),
            _ => None,
        }
    }

    /// The decision of a `Place` command, and the stream's group.
    pub(crate) fn decide_placement(
        &self,
        placement: &dyn Placement,
        proposer: NodeId,
        stream: &Stream,
        candidates: &[Candidate],
        cause: PlacementCause,
    ) -> (Decision, Option<Arc<str>>) {
        let incumbent = self.incumbent(stream);
        let trigger = self.trigger_for(stream);
        let mut context = match self.context(placement, stream) {
            Ok(context) => context,
            Err(verdict) => {
                let only = incumbent.and_then(|node| self.only(stream, node));
                let candidates = if only.is_some() { only.as_slice() } else { candidates };
                return (self.interpret(placement, verdict, candidates), None);
            }
        };
        if trigger == Trigger::FirstUse {
            context.cause = cause;
        }

        let kept = incumbent.map(|node| self.check(placement, stream, node, &context));
        let decision = kept.filter(|decision| decision.node.is_some()).unwrap_or_else(|| {
            // This stream alone leaves a node that is no longer permitted, so it must look for its group.
            let trigger = match trigger {
                Trigger::Rebalance if context.group.is_some() => Trigger::Revival,
                other => other,
            };
            self.decide_with(placement, proposer, stream, candidates, trigger, &context)
        });
        (decision, context.group.map(|group| group.prefix))
    }

    /// Whether replicas could disagree about the policy's result, so that only the proposer runs it.
    pub fn proposer_decides(&self) -> bool {
        self.asked_policy().is_some() && (self.common_engine().is_none() || self.deployment.diverged)
    }

    /// Runs the policy for each `Place` that needs it, and replaces the command with `PlaceDecided`.
    pub fn attach_decisions(&self, placement: &dyn Placement, proposer: NodeId, commands: &mut [Command]) {
        let mut candidates = self.choices();
        // Each decision must see the groups of the earlier ones.
        let mut state = self.clone();
        for command in commands {
            let Some((id, cause)) = command.as_place() else { continue };
            let Some(stream) = self.stream(id).filter(|stream| !stream.deleted) else { continue };
            let incumbent = self.incumbent(stream);
            let placed = incumbent.is_some_and(|node| self.is_approved(stream, node));
            if placed || matches!(stream.ownership, Ownership::Opened(_)) {
                continue;
            }
            let (decision, group) = state.decide_placement(placement, proposer, stream, &candidates, cause);
            let gains = decision.node.filter(|node| Some(*node) != incumbent);
            candidates.iter_mut().filter(|it| Some(it.id) == gains).for_each(Candidate::take);
            let seen = group.iter().flat_map(|it| state.groups.nodes(it)).map(|(node, _)| node).collect();
            if let Some((prefix, node)) = group.clone().zip(decision.node) {
                state.groups.insert(id, Member { prefix, node });
            }
            let added = DecisionExtension { group, seen, native: false };
            *command = Command::PlaceDecided { stream: id, basis: self.basis(id), decision, added };
        }
    }
}

fn decision(node: Option<NodeId>, by: Digest, failed: bool, reason: &str) -> Decision {
    Decision { node, by, failed, reason: clean_reason(reason) }
}

fn native(candidates: &[Candidate], failed: bool, reason: &str) -> Decision {
    decision(least_ratio::choose(candidates), Digest::BUILTIN, failed, reason)
}

impl Ownership {
    /// The node that has the stream or had it last.
    pub fn last_node(self) -> Option<NodeId> {
        match self {
            Ownership::Unplaced => None,
            Ownership::Placed(node) | Ownership::Released(node) => Some(node),
            Ownership::Opened(session) => Some(session.node),
            Ownership::Refused(previous) => previous,
        }
    }
}
