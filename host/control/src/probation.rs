//! Rolls back a policy on probation that refuses or fails on a stream which the previous one would have placed.
//!
//! The evidence is the replicated history of placements, so routing never counts. Every node judges it and times the
//! probation on its own monotonic clock. The first verdict in the log stands.

use crate::Controller;
use crate::rehearsal::Harm;
use headwater_metadata::decision::Event;
use headwater_metadata::{Command, NodeId, Outcome, Ownership, Placement, Stream, StreamId, View};
use headwater_policy::Planner;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const BATCH_SIZE: usize = 64;

/// Watches each probation until cancelled.
pub async fn run(controller: Arc<Controller>, me: NodeId) {
    loop {
        controller.env.clock.sleep(POLL_INTERVAL).await;
        let index = controller.metadata.view().active_policy().index;
        watch(&controller, me, index).await;
    }
}

/// Returns once the activation at `index` is not on probation.
async fn watch(controller: &Controller, me: NodeId, index: u64) {
    let Controller { env, metadata, .. } = controller;
    let current = || Some(metadata.view()).filter(|view| view.active_policy().index == index);
    let (start, mut judged) = (env.clock.monotonic(), index);
    while let Some(probation) = current().and_then(|view| view.probation()) {
        // A stale view could lack a refusal.
        let is_over = env.clock.monotonic().saturating_sub(start) >= probation.period
            && metadata.barrier().await.is_ok();
        let Some(view) = current() else { return };
        match judge(controller, me, &view, judged).await {
            Verdict::Failed(why) => end(controller, index, Some(why.into())).await,
            Verdict::Clean if is_over => end(controller, index, None).await,
            Verdict::Clean => judged = view.index(),
            Verdict::Unknown => {}
        }
        env.clock.sleep(POLL_INTERVAL).await;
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
        let (previous, batch) = (view.with_policy(policy, settings), batch.to_vec());
        if !Planner(&controller.policies).is_ready(&previous) {
            return Verdict::Unknown;
        }
        let found = controller.evaluate(view, move |view, placement| {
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
    let ownership = event.from.map_or(Ownership::Unplaced, Ownership::Closed);
    let stream = Stream { ownership, ..Stream::clone(view.stream(id)?) };
    let harm = |view: &View| Harm::of(&view.decide(placement, me, &stream, &view.choices(), event.trigger));
    let decision = &event.decision;
    // A refusal is repeated, because a node that both policies lacked may have returned since.
    let actual = if decision.failed { Harm::of(decision) } else { harm(view) };
    let verb = if decision.failed { "failed on" } else { "refused" };
    (actual > harm(previous)).then(|| format!("on probation, it {verb} {}: {}", stream.name, decision.reason))
}

async fn end(controller: &Controller, index: u64, failure: Option<Arc<str>>) {
    let command = Command::EndProbation { index, failure: failure.clone() };
    match (controller.metadata.propose(command).await, failure) {
        (Ok(Outcome::Applied(_)), Some(why)) => tracing::error!(%why, "the policy was rolled back"),
        (Ok(Outcome::Applied(_)), None) => tracing::info!("the policy passed its probation"),
        (Ok(_), _) => {}
        (Err(error), _) => tracing::debug!(%error, "failed to end the probation; retrying"),
    }
}
