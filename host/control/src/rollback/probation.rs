//! The trigger for a policy on probation that refuses or fails on a stream which the previous one would have placed.
//!
//! The evidence is the replicated history of placements, so routing never counts. Every node judges it and times the
//! probation on its own monotonic clock.

use crate::Controller;
use headwater_node_metadata::decision::{Event, Harm};
use headwater_node_metadata::{
    Command, NodeId, Ownership, Placement, Stream, StreamId, View, canonical_name,
};
use headwater_node_policy::{Planner, Purpose};
use std::sync::Arc;
use std::time::Duration;

const BATCH_SIZE: usize = 64;

/// This node's progress in judging one activation.
pub(super) struct Probation {
    /// The log index of the activation.
    index: u64,
    started: Duration,
    /// The decisions up to this log index are clean.
    judged: u64,
}

impl Probation {
    pub(crate) fn new(now: Duration, index: u64) -> Probation {
        Probation { index, started: now, judged: index }
    }

    /// Judges the new decisions, and returns the end of the probation if it is due.
    pub(crate) async fn check(&mut self, controller: &Controller, me: NodeId) -> Option<Command> {
        let Controller { env, metadata, .. } = controller;
        let index = self.index;
        let current = || Some(metadata.view()).filter(|view| view.active_policy().index == index);
        let period = current()?.probation()?.period;
        // A stale view could lack a refusal.
        let is_over =
            env.clock.monotonic().saturating_sub(self.started) >= period && metadata.barrier().await.is_ok();
        let view = current()?;
        match judge(controller, me, &view, self.judged).await {
            Verdict::Failed(why) => Some(Command::EndProbation { index, failure: Some(why.into()) }),
            Verdict::Clean => {
                self.judged = view.index();
                is_over.then_some(Command::EndProbation { index, failure: None })
            }
            Verdict::Unknown => None,
        }
    }
}

enum Verdict {
    Clean,
    Failed(String),
    /// This node has not compiled both policies.
    Unknown,
}

/// Judges the decisions after the log index `after`.
async fn judge(controller: &Controller, me: NodeId, view: &Arc<View>, after: u64) -> Verdict {
    let suspects = view.decided_after(after).filter(|(_, event)| Harm::of(&event.decision) != Harm::None);
    let suspects: Vec<_> = suspects.map(|(id, event)| (id, event.clone())).collect();
    for batch in suspects.chunks(BATCH_SIZE) {
        let Some((policy, settings)) = view.rollback_stack().pop() else { break };
        let previous = view.with_policy(policy, settings);
        let batch = batch.to_vec();
        if !Planner(&controller.policies).is_ready(&previous) {
            return Verdict::Unknown;
        }
        let found = controller.evaluate_for(Purpose::DryRun, view, move |view, placement| {
            batch.iter().find_map(|(id, event)| regression(view, &previous, placement, me, *id, event))
        });
        match found.await {
            Ok(Some(why)) => return Verdict::Failed(why),
            Ok(None) => {}
            Err(_) => return Verdict::Unknown,
        }
    }
    Verdict::Clean
}

/// Describes the event if the previous policy does better.
fn regression(
    view: &View,
    previous: &View,
    placement: &dyn Placement,
    me: NodeId,
    id: StreamId,
    event: &Event,
) -> Option<String> {
    let ownership = event.from.map_or(Ownership::Unplaced, Ownership::Released);
    let stream = Stream { ownership, ..Stream::clone(view.stream(id)?) };
    let harm = |view: &View| Harm::of(&view.decide(placement, me, &stream, &view.choices(), event.trigger));
    let decision = &event.decision;
    if !decision.failed && is_relabelled(view, placement, &stream) {
        return None;
    }

    // A refusal is repeated, because a node that both policies lacked may have returned since.
    let actual = if decision.failed { Harm::of(decision) } else { harm(view) };
    let verb = if decision.failed { "failed on" } else { "refused" };
    (actual > harm(previous)).then(|| format!("on probation, it {verb} {}: {}", stream.name, decision.reason))
}

/// Whether the policy sees labels that the stream got after the activation. Otherwise one mistyped signup would roll
/// back the rules of all tenants.
fn is_relabelled(view: &View, placement: &dyn Placement, stream: &Stream) -> bool {
    let changed_at = view.labels_changed_at(&canonical_name(&stream.name));
    changed_at.is_some_and(|index| index > view.active_policy().index) && view.inputs(placement).stream_labels
}
