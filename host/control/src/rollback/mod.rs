//! Rolls back the active policy when it exceeds its fault limit or fails its probation.
//!
//! Every node watches both triggers. The first verdict in the log stands.

mod fault_limit;
mod probation;

use crate::Controller;
use fault_limit::{FaultLimit, fault_counts};
use headwater_node_metadata::{Command, NodeId, Outcome};
use probation::Probation;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Watches each activation until cancelled.
pub(crate) async fn run(controller: Arc<Controller>, me: NodeId) {
    let Controller { env, metadata, .. } = &*controller;
    let mut counts = fault_counts(&controller);
    loop {
        let active = metadata.view().active_policy().clone();
        let now = env.clock.monotonic();
        // The policy cannot have failed between the last sample and its activation.
        let mut fault_limit = FaultLimit::new(now, counts.get(&active.policy).copied().unwrap_or(0));
        let mut probation = Probation::new(now, active.index);
        while env.timeout(POLL_INTERVAL, next_activation(&controller, active.index)).await.is_none() {
            counts = fault_counts(&controller);
            let verdict = match fault_limit.check(&controller, &active) {
                Some(command) => Some(command),
                None => probation.check(&controller, me).await,
            };
            if let Some(command) = verdict {
                propose(&controller, command).await;
            }
        }
        // The policy may be activated again before the next sample. Its last faults belong to this activation.
        counts.insert(active.policy, controller.policies.faults(active.policy));
    }
}

/// Waits for another activation, so that the new policy's earlier faults are not counted.
async fn next_activation(controller: &Controller, index: u64) {
    let mut views = controller.metadata.views();
    while controller.metadata.view().active_policy().index == index {
        if views.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

async fn propose(controller: &Controller, command: Command) {
    match controller.metadata.propose(command.clone()).await {
        Ok(Outcome::Applied(_)) => match command {
            Command::RollBackPolicy { policy, faults, .. } => {
                tracing::error!(%policy, faults, "the policy exceeded its fault limit and was rolled back");
            }
            Command::EndProbation { failure: Some(why), .. } => {
                tracing::error!(%why, "the policy was rolled back")
            }
            _ => tracing::info!("the policy passed its probation"),
        },
        Ok(_) => {}
        Err(why) => tracing::warn!(%why, "failed to propose a verdict on the active policy; retrying"),
    }
}
