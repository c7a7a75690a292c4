//! The log of recent decisions. `explain` exports one as a scenario, and `policy history` exports all of them.
//! It is bounded, in memory and not replicated. After a restart it begins at the last snapshot.
//!
//! Where apply called the policy, the input is exact. A transfer is decided before it enters the log, so its input
//! is rebuilt from the state in which it was applied.

use crate::history::PlacementRecord;
use crate::policies::Policies;
use crate::scenario::{export_case, export_decision};
use headwater_node_metadata::decision::{Config, Context, Event, PlaceRequest, Trigger, Verdict};
use headwater_node_metadata::{
    Candidate, Chosen, Digest, Needs, NodeId, Ownership, State, Stream, StreamId, Subject, canonical_name,
};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};

const MAX_DECISIONS: usize = 1000;
const MAX_BYTES: usize = 8 << 20;
/// A placement is small without its labels and context, so it is kept for longer.
const MAX_PLACEMENTS: usize = 10_000;
const MAX_CANDIDATES: usize = 200_000;

/// A decision as a scenario file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ExportedDecision {
    /// The file's contents.
    pub scenario: String,
    /// Whether it has the input that the policy received, and not a reconstruction.
    pub is_exact: bool,
}

/// An owned [`PlaceRequest`].
#[derive(Clone)]
struct Call {
    policy: Digest,
    config: Config,
    subject: Subject,
    candidates: Vec<Candidate>,
    previous: Option<NodeId>,
    trigger: Trigger,
    context: Option<Context>,
    /// `None` if the input is rebuilt.
    verdict: Option<Verdict>,
}

impl Call {
    fn rebuild(state: &State, stream: &Stream, proposer: NodeId, event: &Event) -> Call {
        let needs = state.asked_policy().map_or_else(Needs::default, |policy| policy.needs);
        // A planner names the owner as the proposer.
        let proposer = stream.transfer.map_or(proposer, |transfer| transfer.source);
        let mut subject = state.subject(needs, proposer, stream);
        let mut candidates = state.choices();
        if state.policy_settings().sees_canonical_names() {
            subject.name = canonical_name(&stream.name).into();
        }

        let is_counted = matches!(stream.ownership, Ownership::Placed(_) | Ownership::Opened(_));
        let owner = stream.ownership.last_node().filter(|_| is_counted);
        if let Some(owner) = candidates.iter_mut().find(|it| Some(it.id) == owner) {
            owner.assigned = owner.assigned.saturating_sub(1);
        }

        let trigger = match event.trigger {
            Trigger::Manual | Trigger::Forced => Trigger::Rebalance,
            other => other,
        };
        let policy = event.policy;
        let config = state.policy_settings().config.clone();
        Call {
            policy,
            config,
            subject,
            candidates,
            previous: event.from,
            trigger,
            context: None,
            verdict: None,
        }
    }

    fn request(&self) -> PlaceRequest<'_> {
        let Call { policy, ref config, ref subject, ref candidates, previous, trigger, .. } = *self;
        PlaceRequest {
            policy,
            config,
            subject,
            candidates,
            previous,
            trigger,
            context: self.context.as_ref(),
        }
    }

    /// Adds the nodes' current labels, which another policy may need.
    fn add_labels(&mut self, state: &State) {
        let labels = |id| state.node(id).map(|node| (*node.labels).clone()).unwrap_or_default();
        self.subject.proposer_labels = labels(self.subject.proposer);
        for node in &mut self.candidates {
            node.labels = labels(node.id);
        }
    }

    /// A check that keeps a stream on its node leads to no event, so the last call can be unrelated.
    fn led_to(&self, state: &State, stream: StreamId, event: &Event) -> bool {
        (self.subject.id, self.policy, self.previous) == (stream, event.policy, event.from)
            && self.config.digest() == state.policy_settings().config.digest()
            && event.decision.node.is_none_or(|node| self.candidates.iter().any(|it| it.id == node))
    }

    /// An estimate of its memory. The configuration is shared.
    fn size(&self) -> usize {
        const NODE: usize = 128;
        const TREE: usize = 512;
        let node = |labels: &BTreeMap<String, String>| {
            let text: usize = labels.iter().map(|(key, value)| key.len() + value.len()).sum();
            NODE + TREE * labels.len().div_ceil(8) + text
        };
        let others = self.context.iter().flat_map(|it| &it.nodes).map(|it| &it.labels);
        let labels = self.candidates.iter().map(|it| &it.labels).chain(others);
        let stream = self.subject.name.len() + self.subject.labels.as_str().len();
        stream + labels.chain([&self.subject.proposer_labels]).map(node).sum::<usize>()
    }
}

#[derive(Default)]
pub(crate) struct DecisionLog(Mutex<Recent>);

#[derive(Default)]
struct Recent {
    last_call: Option<Call>,
    /// With their log indexes, oldest first.
    decisions: Bounded<(u64, Call), MAX_DECISIONS, MAX_BYTES>,
    placements: Bounded<PlacementRecord, MAX_PLACEMENTS, MAX_CANDIDATES>,
}

impl DecisionLog {
    /// Notes a policy call of apply.
    pub(crate) fn called(&self, request: &PlaceRequest<'_>, verdict: &Verdict) {
        self.0.lock().last_call = Some(Call {
            policy: request.policy,
            config: request.config.clone(),
            subject: request.subject.clone(),
            candidates: request.candidates.to_vec(),
            previous: request.previous,
            trigger: request.trigger,
            context: request.context.cloned(),
            verdict: Some(verdict.clone()),
        });
    }

    /// Notes that a stream got an owner.
    pub(crate) fn placed(&self, stream: &Stream, proposer: NodeId, candidates: &[Candidate], chosen: Chosen) {
        let record = PlacementRecord {
            id: stream.id.0,
            stream: stream.name.to_string(),
            content_type: stream.content_type.to_string(),
            proposer: proposer.0,
            owner: chosen.node.0,
            policy: Some(chosen.by).filter(|by| *by != Digest::BUILTIN).map(|by| by.to_string()),
            candidates: candidates.iter().map(|c| (c.id.0, c.slots, c.assigned)).collect(),
        };
        self.0.lock().placements.push(candidates.len(), record);
    }

    pub(crate) fn placements(&self) -> Vec<PlacementRecord> {
        self.0.lock().placements.iter().cloned().collect()
    }

    /// Keeps the input of the stream's latest event.
    pub(crate) fn decided(&self, state: &State, id: StreamId, proposer: NodeId) {
        let Some((stream, event)) = state.stream(id).zip(state.history(id).last()) else { return };
        let mut recent = self.0.lock();
        let call = recent.last_call.take().filter(|call| call.led_to(state, id, event));
        let call = call.unwrap_or_else(|| Call::rebuild(state, stream, proposer, event));
        // As in the history, a client that retries after a refusal must not displace other decisions.
        let is_replaced = |(index, call): &(u64, Call)| {
            call.subject.id == id && state.history(id).iter().all(|event| event.index != *index)
        };
        let is_refusal = event.decision.node.is_none();
        let replaced = is_refusal.then(|| recent.decisions.iter().rposition(is_replaced)).flatten();
        if let Some(position) = replaced {
            recent.decisions.remove(position);
        }
        recent.decisions.push(call.size(), (event.index, call));
    }
}

/// The newest items with their weights, oldest first, within a number and a total weight.
struct Bounded<T, const ITEMS: usize, const WEIGHT: usize> {
    items: VecDeque<(usize, T)>,
    weight: usize,
}

impl<T, const ITEMS: usize, const WEIGHT: usize> Default for Bounded<T, ITEMS, WEIGHT> {
    fn default() -> Self {
        Bounded { items: VecDeque::new(), weight: 0 }
    }
}

impl<T, const ITEMS: usize, const WEIGHT: usize> Bounded<T, ITEMS, WEIGHT> {
    fn push(&mut self, weight: usize, item: T) {
        self.weight += weight;
        self.items.push_back((weight, item));
        while self.items.len() > ITEMS || self.weight > WEIGHT {
            self.remove(0);
        }
    }

    fn remove(&mut self, position: usize) {
        self.weight -= self.items.remove(position).map_or(0, |(weight, _)| weight);
    }

    fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        self.items.iter().map(|(_, item)| item)
    }
}

impl ExportedDecision {
    /// The decision about `stream` at a log index, if this node still has its input.
    pub fn find(policies: &Policies, stream: StreamId, index: u64) -> Option<ExportedDecision> {
        let is_wanted = |(at, call): &&(u64, Call)| (*at, call.subject.id) == (index, stream);
        let call = policies.decisions.0.lock().decisions.iter().rfind(is_wanted)?.1.clone();
        let scenario = export_decision(&call.request(), call.verdict.as_ref());
        Some(ExportedDecision { scenario, is_exact: call.verdict.is_some() })
    }
}

impl Policies {
    /// A scenario file with a case for each recent call of the active policy, under its current configuration.
    /// `None` if there is no such call.
    pub fn decisions_as_scenario(&self, state: &State) -> Option<String> {
        let policy = state.policy(state.active_policy().policy)?;
        let config = state.policy_settings().config.digest();
        let is_current =
            |(_, call): &&(u64, Call)| (call.policy, call.config.digest()) == (policy.digest, config);
        let decisions = Vec::from_iter(self.decisions.0.lock().decisions.iter().filter(is_current).cloned());

        let mut cases = String::new();
        for (index, mut call) in decisions {
            if !policy.needs.labels {
                call.add_labels(state);
            }
            if let Some(verdict) = &call.verdict {
                let name = format!("{} at log index {index}", call.subject.name);
                cases += &export_case(&call.request(), &name, verdict);
            }
        }
        (!cases.is_empty()).then(|| format!("about = \"Recent decisions on a cluster.\"\n{cases}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_newest_items_within_both_limits() {
        let mut log = Bounded::<u32, 4, 10>::default();
        (0..6).for_each(|item| log.push(1, item));
        assert_eq!(Vec::from_iter(log.iter().copied()), [2, 3, 4, 5]);
        (6..9).for_each(|item| log.push(4, item));
        assert_eq!(Vec::from_iter(log.iter().copied()), [7, 8]);
    }
}
