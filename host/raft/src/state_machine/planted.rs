//! Fault injection that makes one node's state diverge.
//!
//! `raft.apply.fencing.N` makes node N skip stream creations. `raft.apply.placement.N` makes it choose a
//! different candidate than the other nodes.

use headwater_node_metadata::decision::{Config, GroupRequest, Inputs, PlaceRequest, Verdict};
use headwater_node_metadata::{
    Batch, Candidate, Command, Digest, Entry, NodeId, Placement, PlacementObserver, least_ratio,
};
use std::sync::Arc;

/// The substitute input to apply, if a fail point is set.
pub(super) async fn diverge(
    node: NodeId,
    entry: Arc<Entry>,
    placement: Arc<dyn Placement>,
) -> (Arc<Entry>, Arc<dyn Placement>) {
    let Entry::Batch(batch) = &*entry else { return (entry, placement) };
    let has = |kind: fn(&Command) -> bool| batch.commands.iter().any(kind);
    if has(Command::calls_policy) {
        headwater_node_env::fail_point!(&format!("raft.apply.placement.{node}"), {
            return (entry, Arc::new(Contrary(placement)));
        });
    }
    if has(|command| command.as_create().is_some()) {
        headwater_node_env::fail_point!(&format!("raft.apply.fencing.{node}"), {
            return (Arc::new(Entry::Batch(without_creates(batch))), placement);
        });
    }
    (entry, placement)
}

fn without_creates(batch: &Batch) -> Batch {
    let commands = batch.commands.iter().map(|command| match command.as_create() {
        Some(_) => Command::Forget { objects: Vec::new() },
        None => command.clone(),
    });
    Batch { commands: commands.collect(), ..batch.clone() }
}

/// Chooses a different candidate than the other nodes.
struct Contrary(Arc<dyn Placement>);

/// A candidate other than the policy's choice, or than the native rule's if the policy made none.
fn other_candidate(chosen: Option<NodeId>, candidates: &[Candidate]) -> Verdict {
    let right = chosen.or_else(|| least_ratio::choose(candidates));
    let wrong = candidates.iter().find(|candidate| Some(candidate.id) != right);
    wrong.map_or(Verdict::NoPreference("".into()), |candidate| Verdict::Node(candidate.id, "".into()))
}

impl Placement for Contrary {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        match self.0.decide(request) {
            Verdict::Node(node, _) => other_candidate(Some(node), request.candidates),
            _ => other_candidate(None, request.candidates),
        }
    }

    fn inputs(&self, policy: Digest, config: &Config) -> Inputs {
        self.0.inputs(policy, config)
    }

    fn group(&self, request: &GroupRequest<'_>) -> Result<Option<Arc<str>>, Verdict> {
        self.0.group(request)
    }

    fn observer(&self) -> &dyn PlacementObserver {
        self.0.observer()
    }

    fn engine(&self) -> Digest {
        self.0.engine()
    }
}
