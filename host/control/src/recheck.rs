//! The leader revisits pending transfers and refused streams when the policy's inputs change.
//!
//! Enforcement does not depend on this: a request rechecks an unopened stream by itself.

use crate::Controller;
use crate::evaluate::Topology;
use futures_util::future::join_all;
use headwater_node_env::count;
use headwater_node_metadata::decision::PlacementCause;
use headwater_node_metadata::{Command, NodeId, Outcome, Ownership, StreamId, View};
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A refusal may depend on stream counts or load, so it is also retried periodically.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const BATCH_SIZE: usize = 64;

/// Cancels pending transfers to nodes that the policy no longer permits. Runs until cancelled.
pub(crate) async fn transfers(controller: Arc<Controller>) {
    let Controller { env, metadata, movement, .. } = &*controller;
    loop {
        env.clock.sleep(POLL_INTERVAL).await;
        let view = metadata.view();
        if !view.is_enforced() || !metadata.status().is_leader {
            continue;
        }

        let pending = view.transfers().filter_map(|stream| Some((stream.clone(), stream.transfer?.target)));
        let unchecked: Vec<_> =
            pending.filter(|(stream, target)| !view.is_approved(stream, *target)).collect();
        for (stream, target) in unchecked {
            let name = stream.name.clone();
            let id = stream.id;
            let epoch = stream.epoch;
            let check =
                controller.evaluate(&view, move |view, placement| view.permits(placement, &stream, target));
            let Ok(Err(reason)) = check.await else { continue };

            // An operator may have replaced the transfer in the meantime.
            let unchanged = metadata.view().history(id) == view.history(id);
            if unchanged
                && let Ok(Outcome::Applied(_)) =
                    metadata.propose(Command::CancelTransfer { stream: id, epoch }).await
            {
                tracing::info!(stream = %name, %target, %reason, "cancelled a transfer that the policy forbids");
                count(&movement.counters.withdrawn);
            }
        }
    }
}

/// Places refused streams once the policy accepts a node. Runs until cancelled.
pub(crate) async fn refusals(controller: Arc<Controller>, me: NodeId) {
    let Controller { env, metadata, .. } = &*controller;
    let mut tried = Topology::default();
    let mut tried_index = 0;
    let mut retry_at = Duration::ZERO;
    loop {
        env.clock.sleep(POLL_INTERVAL).await;
        let view = metadata.view();
        if view.refused().len() == 0 || !metadata.status().is_leader {
            retry_at = Duration::ZERO;
            continue;
        }
        let topology = Topology::of(&view);
        if topology != tried || env.clock.monotonic() >= retry_at {
            if place(&controller, me, &Vec::from_iter(view.refused())).await {
                tried = topology;
                tried_index = view.index();
                retry_at = env.clock.monotonic() + RETRY_INTERVAL;
            }
        } else if view.evacuation_index() > tried_index
            && place(&controller, me, &refused_and_relabelled(&view, tried_index)).await
        {
            tried_index = view.index();
        }
    }
}

/// The refused streams whose labels have changed after a log index.
fn refused_and_relabelled(view: &View, after: u64) -> Vec<StreamId> {
    let streams = view.refused().filter_map(|id| view.stream(id));
    streams.filter(|stream| view.constraints_index_of(stream) > after).map(|stream| stream.id).collect()
}

/// Calls the policy locally first, so that a lasting refusal adds nothing to the log. Returns false on failure.
async fn place(controller: &Controller, me: NodeId, refused: &[StreamId]) -> bool {
    for batch in refused.chunks(BATCH_SIZE) {
        let view = controller.metadata.view();
        let mut batch = batch.to_vec();
        let accepted = controller.evaluate(&view, move |view, placement| {
            let candidates = view.choices();
            batch.retain(|id| {
                let stream = view
                    .stream(*id)
                    .filter(|it| !it.deleted && matches!(it.ownership, Ownership::Refused(_)));
                stream.is_some_and(|stream| view.choose(placement, me, stream, &candidates).is_some())
            });
            batch
        });
        let Ok(accepted) = accepted.await else { return false };
        let commands = accepted.into_iter().map(|stream| view.place_command(stream, PlacementCause::Unknown));
        let proposals = commands.map(|command| controller.metadata.propose(command));
        if join_all(proposals).await.iter().any(|it| matches!(it, Err(_) | Ok(Outcome::Rejected(_)))) {
            return false;
        }
    }
    true
}
