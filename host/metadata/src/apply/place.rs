//! `Place`, `PlaceFirst`, `PlaceDecided`, `CreatePlaced` and `CreateOpened`.
//!
//! Fencing state must never depend on a policy's result. Every result therefore leaves the stream `Placed` or
//! `Refused`, which fencing does not distinguish.

use super::{Apply, CommandResult, Done};
use crate::closing::CloseOptions;
use crate::command::{Answer, CreateStream, Rejection};
use crate::decision::{Decision, DecisionExtension, Event, PlacementCause, Trigger};
use crate::model::*;
use crate::placement::{Candidate, Chosen};
use crate::version::V15;
use std::sync::Arc;

/// A decision that the proposer has made, and that its command carries.
pub(super) struct Carried<'a> {
    /// The constraints under which it decided.
    pub basis: u64,
    pub decision: &'a Decision,
    pub added: &'a DecisionExtension,
}

/// The decision to apply.
struct FinalDecision {
    decision: Decision,
    group: Option<Arc<str>>,
    /// Whether the chosen node may open the stream without another check by the policy.
    is_checked: bool,
}

impl Apply<'_> {
    /// Assigns an owner, or returns the existing one.
    pub(super) fn place(
        &mut self,
        id: StreamId,
        cause: PlacementCause,
        carried: Option<Carried<'_>>,
    ) -> CommandResult {
        let stream = self.existing(id)?;
        if let Ownership::Opened(session) = stream.ownership {
            return match self.state.retired(session) {
                Some(ended) if !ended.keeps_streams() => Err(Rejection::WaitsForRecovery(session)),
                _ => Ok(Done::Redundant(Answer::Owner(session.node))),
            };
        }

        let incumbent = self.state.incumbent(stream);
        if let Some(node) = incumbent.filter(|node| self.state.is_approved(stream, *node)) {
            return Ok(Done::Redundant(Answer::Owner(node)));
        }

        let candidates = self.state.choices();
        let FinalDecision { decision, group, is_checked } = match carried {
            Some(carried) => self.adopt(id, carried, incumbent, &candidates)?,
            None if self.state.proposer_decides() => return Err(Rejection::StaleDecision),
            None => {
                let (decision, group) =
                    self.state.decide_placement(self.placement, self.by.node, stream, &candidates, cause);
                FinalDecision { decision, group, is_checked: true }
            }
        };

        let from = stream.ownership.last_node();
        let trigger = self.state.trigger_for(stream);
        let Decision { node, by, failed, .. } = decision;
        let (ownership, answer) = match node {
            None if candidates.is_empty() => return Err(Rejection::NoCandidate),
            None => (Ownership::Refused(from), Answer::PlacementRefused(decision.reason.clone())),
            Some(node) if incumbent == Some(node) => {
                if is_checked {
                    self.state.approve(id, node);
                }
                self.state.join_group(id, group);
                return Ok(Done::Applied(Answer::Placed { node, by }));
            }
            Some(node) => {
                let chosen = Chosen { node, by, failed };
                self.placement.observer().placed(
                    self.state,
                    stream,
                    self.by.node,
                    &candidates,
                    chosen,
                    cause,
                );
                self.state.loads.modify(&node, |reported| reported.placed_since += 1);
                if is_checked {
                    self.state.approve(id, node);
                }
                (Ownership::Placed(node), Answer::Placed { node, by })
            }
        };

        self.state.change_stream(id, |stream| stream.ownership = ownership);
        self.state.join_group(id, group);
        // Suspension would let a few bad names lift the constraints of all other streams.
        if !self.state.is_enforced() {
            self.state.active.record_placement(failed);
        }

        self.record(id, from, trigger, decision);
        Ok(Done::Applied(answer))
    }

    pub(super) fn create_placed(&mut self, create: &CreateStream, closing: CloseOptions) -> CommandResult {
        let created = self.create_stream(create, closing)?;
        if let Done::Applied(Answer::Stream(id)) = created {
            // If it gets no owner, its first use tries again and reports the cause.
            let _ = self.place(id, PlacementCause::Write, None);
        }
        Ok(created)
    }

    pub(super) fn create_opened(&mut self, create: &CreateStream, closing: CloseOptions) -> CommandResult {
        let created = self.create_placed(create, closing)?;
        if let Done::Applied(Answer::Stream(id)) = created {
            // Like any `Open`, this ignores the placement. It fails if a policy has become enforced meanwhile.
            let _ = self.open(id, StreamEpoch(0), None);
        }
        Ok(created)
    }

    /// Accepts the proposer's decision unless it is stale. A home that the group has got since then wins.
    fn adopt(
        &self,
        id: StreamId,
        carried: Carried<'_>,
        incumbent: Option<NodeId>,
        candidates: &[Candidate],
    ) -> Result<FinalDecision, Rejection> {
        let Carried { basis, decision, added } = carried;
        self.check_basis(id, basis)?;
        if !self.is_available(decision.node, incumbent, candidates) {
            return Err(Rejection::StaleDecision);
        }

        let group = added.group.clone();
        // A rejection would make fencing state depend on groups. Without an approval, the policy checks the
        // home before it opens the stream.
        if let Some(node) = decision.node
            && incumbent != Some(node)
            && let Some(prefix) = &added.group
            && let Some(home) = self.unseen_home(node, added, candidates)
        {
            return Ok(FinalDecision {
                decision: self.state.joining(home, prefix),
                group,
                is_checked: false,
            });
        }
        Ok(FinalDecision { decision: decision.clone(), group, is_checked: true })
    }

    /// Whether the proposer's choice is still possible. `None` refuses the stream.
    fn is_available(
        &self,
        choice: Option<NodeId>,
        incumbent: Option<NodeId>,
        candidates: &[Candidate],
    ) -> bool {
        match choice {
            Some(node) => incumbent == Some(node) || candidates.iter().any(|candidate| candidate.id == node),
            None => candidates.is_empty() || self.state.is_enforced(),
        }
    }

    /// A candidate that got the group while the proposer chose `node`, which has none of its streams.
    fn unseen_home(
        &self,
        node: NodeId,
        added: &DecisionExtension,
        candidates: &[Candidate],
    ) -> Option<NodeId> {
        let nodes: Vec<NodeId> =
            self.state.groups.nodes(added.group.as_ref()?).map(|(node, _)| node).collect();
        let unseen = |home: &NodeId| !added.seen.contains(home) && candidates.iter().any(|it| it.id == *home);
        nodes.iter().copied().find(unseen).filter(|_| !nodes.contains(&node))
    }

    /// Fails if the policy, a node's label or one of the stream's has changed since the proposer decided.
    pub(super) fn check_basis(&self, id: StreamId, basis: u64) -> Result<(), Rejection> {
        if basis == self.state.basis(id) { Ok(()) } else { Err(Rejection::StaleDecision) }
    }

    /// Adds a decision to the stream's history.
    pub(super) fn record(
        &mut self,
        id: StreamId,
        from: Option<NodeId>,
        trigger: Trigger,
        decision: Decision,
    ) {
        self.state.track_forced(id, trigger, decision.node);
        if self.state.version >= V15 {
            let index = self.index;
            let at_ms = self.at_ms;
            let policy = self.state.active.policy;
            let activation = self.state.active.index;
            self.state.history.push(id, Event { index, at_ms, trigger, from, policy, activation, decision });
            self.placement.observer().decided(self.state, id, self.by.node);
        }
    }
}
