//! The situations in which a stream is tried, with the inputs that a cluster would give the policy.

use headwater_node_metadata::decision::{Context, Decision, NodeContext, PlacementCause, Traffic, Trigger};
use headwater_node_metadata::{Candidate, NodeId, Ownership, Placement, Stream, View};

/// Which nodes are candidates.
#[derive(Clone, Copy)]
enum Among {
    All,
    Owner,
    Others,
    OneOther,
}

/// A reason to call the policy.
#[derive(Clone, Copy)]
pub(super) struct Situation {
    pub trigger: Trigger,
    among: Among,
    /// Follows the stream's name in a report.
    pub remark: &'static str,
}

/// Every trigger. The first use comes first, because it gives an owner to a stream that has none.
pub(super) const SITUATIONS: [Situation; 9] = [
    Situation { trigger: Trigger::FirstUse, among: Among::All, remark: "" },
    Situation { trigger: Trigger::Revival, among: Among::All, remark: " (when reopened)" },
    Situation { trigger: Trigger::Failover, among: Among::Others, remark: " (in a failover)" },
    Situation { trigger: Trigger::Drain, among: Among::Others, remark: " (in a drain)" },
    Situation { trigger: Trigger::Shutdown, among: Among::Others, remark: " (in a shutdown)" },
    Situation { trigger: Trigger::Rebalance, among: Among::All, remark: " (in a rebalance)" },
    Situation {
        trigger: Trigger::Rebalance,
        among: Among::Others,
        remark: " (in a rebalance off its owner)",
    },
    Situation { trigger: Trigger::Check, among: Among::Owner, remark: " (in a check of its owner)" },
    Situation { trigger: Trigger::Check, among: Among::OneOther, remark: " (in a check of another node)" },
];

/// A stream and the nodes that take part in its placement.
pub(super) struct Participants<'a> {
    pub stream: &'a Stream,
    /// Ignored in a first use.
    pub owner: NodeId,
    /// The node that receives the stream's requests.
    pub receiver: NodeId,
}

impl Situation {
    /// What the policy of `view` decides. `None` if a cluster would not call it.
    pub(crate) fn decide(
        self,
        view: &View,
        placement: &dyn Placement,
        participants: &Participants<'_>,
    ) -> Option<Decision> {
        let trigger = self.trigger;
        let candidates = self.candidates(view, participants);
        if candidates.is_empty() || (trigger == Trigger::Check && !view.is_enforced()) {
            return None;
        }
        let proposer = self.proposer(view, participants, &candidates);
        let ownership = match trigger {
            Trigger::FirstUse => Ownership::Unplaced,
            _ => Ownership::Released(participants.owner),
        };
        let stream = Stream { ownership, ..participants.stream.clone() };
        let Ok(mut context) = view.context(placement, &stream) else {
            // This repeats the failure and applies the failure mode.
            return Some(view.decide(placement, proposer, &stream, &candidates, trigger));
        };
        add_made_up_nodes(&mut context, view, &candidates);
        adjust_context(&mut context, trigger, participants.owner, view.inputs(placement).traffic);
        Some(view.decide_with(placement, proposer, &stream, &candidates, trigger, &context))
    }

    fn candidates(self, view: &View, participants: &Participants<'_>) -> Vec<Candidate> {
        let owner = participants.owner;
        match self.among {
            Among::All => view.choices(),
            Among::Owner => view.choices().into_iter().filter(|it| it.id == owner).collect(),
            Among::Others => others(view, owner),
            Among::OneOther => {
                // The node varies with the stream, so that a sample covers all nodes.
                let others = others(view, owner);
                let index = participants.stream.id.0 as usize % others.len().max(1);
                Vec::from_iter(others.get(index).cloned())
            }
        }
    }

    fn proposer(self, view: &View, participants: &Participants<'_>, candidates: &[Candidate]) -> NodeId {
        let Participants { owner, receiver, .. } = *participants;
        let proposer = match self.trigger {
            Trigger::Drain | Trigger::Shutdown | Trigger::Rebalance => owner,
            Trigger::Failover if receiver == owner => candidates[0].id,
            Trigger::Check => candidates[0].id,
            _ => receiver,
        };
        // The view has no labels for a made-up or removed node.
        if view.node(proposer).is_some() { proposer } else { receiver }
    }
}

/// Changes the context of the present cluster into that of a decision with this trigger.
pub(super) fn adjust_context(context: &mut Context, trigger: Trigger, owner: NodeId, uses_traffic: bool) {
    match trigger {
        Trigger::FirstUse => context.cause = PlacementCause::Write,
        Trigger::Failover => context.nodes.retain(|node| node.id != owner),
        // A planner decides about an open stream, and passes its traffic even if it is idle.
        Trigger::Drain | Trigger::Shutdown | Trigger::Rebalance => {
            context.traffic = uses_traffic.then(Traffic::default);
            for node in &mut context.nodes {
                node.load = uses_traffic.then_some(node.load.unwrap_or_default());
            }
            if let Some(group) = &mut context.group {
                group.traffic = uses_traffic.then(Traffic::default);
                group.home = group.home.or(Some(owner));
                group.streams = group.streams.max(1);
            }
        }
        _ => {}
    }
}

/// The candidates without `owner`. If it is the only one, an empty copy stands for the node that will replace it.
fn others(view: &View, owner: NodeId) -> Vec<Candidate> {
    let mut candidates = view.choices();
    if let [only] = candidates.as_mut_slice()
        && only.id == owner
        && let Some(unused) = (1..u64::MAX).map(NodeId).find(|id| view.node(*id).is_none())
    {
        only.id = unused;
        only.assigned = 0;
    }
    candidates.retain(|it| it.id != owner);
    candidates
}

/// A policy may rely on finding every candidate among the live nodes.
fn add_made_up_nodes(context: &mut Context, view: &View, candidates: &[Candidate]) {
    for candidate in candidates.iter().filter(|it| view.node(it.id).is_none()) {
        let node = NodeContext { id: candidate.id, labels: candidate.labels.clone(), groups: 0, load: None };
        let position = context.nodes.partition_point(|it| it.id < node.id);
        context.nodes.insert(position, node);
    }
}
