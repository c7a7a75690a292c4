//! The `Place` command: calls the active policy and falls back to the built-in rule.
//!
//! Fencing state must never depend on the result.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::least_ratio;
use crate::model::*;
use crate::placement::{Candidate, Choice, Chosen, Placement, Subject};
use crate::records::{Needs, Policy};
use crate::state::State;
use std::collections::BTreeMap;

impl Apply<'_> {
    /// Assigns an owner, or returns the existing one.
    pub(super) fn place(&mut self, id: StreamId) -> CommandResult {
        let stream = self.existing(id)?;
        match stream.ownership {
            Ownership::Opened(session) => {
                return match self.state.retired(session) {
                    Some(ended) if !ended.keeps_streams() => Err(Rejection::WaitsForRecovery(session)),
                    _ => Ok(Done::Redundant(Answer::Owner(session.node))),
                };
            }
            Ownership::Placed(node) if self.state.placement_holds(node) => {
                return Ok(Done::Redundant(Answer::Owner(node)));
            }
            Ownership::Unplaced | Ownership::Placed(_) | Ownership::Closed(_) => {}
        }
        let candidates = self.state.choices();
        let chosen = self.state.choose(self.placement, self.by.node, stream, &candidates);
        let chosen = chosen.ok_or(Rejection::NoCandidate)?;
        let Chosen { node, by, failed } = chosen;
        self.placement.placed(self.state, stream, self.by.node, &candidates, chosen);
        self.state.change_stream(id, |stream| stream.ownership = Ownership::Placed(node));
        self.state.loads.modify(&node, |reported| reported.placed_since += 1);
        self.state.active.record_placement(failed);
        Ok(Done::Applied(Answer::Placed { node, by }))
    }
}

impl State {
    /// The policy that is asked; without one the built-in rule decides.
    pub fn asked_policy(&self) -> Option<&Policy> {
        let policy = self.policy(self.active_policy().policy);
        policy.filter(|_| self.common_engine().is_some())
    }

    /// Nodes that may be given streams, by id, as the active policy is shown them.
    pub fn choices(&self) -> Vec<Candidate> {
        self.candidates(self.asked_policy().map_or_else(Needs::default, |policy| policy.needs))
    }

    /// Which of the candidates shall have the stream, as if `proposer` had it placed: the active policy is
    /// asked, the built-in rule decides where it does not. For planners too; only `Place` counts.
    pub fn choose(
        &self,
        placement: &dyn Placement,
        proposer: NodeId,
        stream: &Stream,
        candidates: &[Candidate],
    ) -> Option<Chosen> {
        if candidates.is_empty() {
            return None;
        }
        let answer = self.asked_policy().map(|policy| match self.active.is_suspended() {
            false => (policy.digest, self.call_policy(placement, policy, proposer, stream, candidates)),
            true => {
                placement.suspended(policy.digest);
                (policy.digest, Choice::Fault)
            }
        });
        if let Some((by, Choice::Node(node))) = answer {
            return Some(Chosen { node, by, failed: false });
        }
        let failed = matches!(answer, Some((_, Choice::Fault)));
        Some(Chosen { node: least_ratio::choose(candidates)?, by: Digest::BUILTIN, failed })
    }

    /// The stream as a policy is shown it.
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

    /// Calls the policy. Choosing a node that is not a candidate is a fault.
    fn call_policy(
        &self,
        placement: &dyn Placement,
        policy: &Policy,
        proposer: NodeId,
        stream: &Stream,
        candidates: &[Candidate],
    ) -> Choice {
        let subject = self.subject(policy.needs, proposer, stream);
        match placement.place(policy.digest, &subject, candidates) {
            Choice::Node(node) if candidates.binary_search_by_key(&node, |it| it.id).is_err() => {
                placement.not_a_candidate(policy.digest, node);
                Choice::Fault
            }
            choice => choice,
        }
    }
}
