//! Keeps the plan of the last dry run of a rebalance, so that exactly that plan can be run. Planning again would not
//! do: where streams come and go, no two plans are the same.

use headwater_node_control::planner::{Plan, Step};
use headwater_node_env::Env;
use headwater_node_metadata::{View, sha256};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

const LIFETIME: Duration = Duration::from_secs(300);
/// Reading a stream may need the disk.
const MAX_CHECKED_STEPS: usize = 1_000;

/// A plan with its id.
type Slot = Mutex<Option<(String, Plan)>>;

/// The plan of a node's last dry run.
#[derive(Default)]
pub struct LastDryRun(Arc<Slot>);

impl LastDryRun {
    pub(crate) fn keep(&self, env: &Env, id: String, plan: Plan) {
        *self.0.lock() = Some((id.clone(), plan));

        let slot = self.0.clone();
        let clock = env.clock.clone();
        tokio::spawn(async move {
            clock.sleep(LIFETIME).await;
            slot.lock().take_if(|(kept, _)| *kept == id);
        });
    }

    /// Returns the plan with this id, unless the policy or the nodes have changed, or its streams have moved.
    pub(crate) fn take(&self, id: &str, view: &View) -> Option<Plan> {
        let (_, plan) = self.0.lock().take_if(|(kept, _)| kept == id)?;
        let has_moved = |Step { transfer, .. }: &Step| {
            view.stream(transfer.stream).is_some_and(|stream| {
                stream.transfer.is_some() || stream.ownership.last_node() != Some(transfer.source)
            })
        };

        if plan_id(view, &plan) != id || plan.steps.iter().take(MAX_CHECKED_STEPS).any(has_moved) {
            return None;
        }
        Some(plan)
    }
}

/// Identifies a plan's transfers together with the policy and the nodes of `view`.
pub(crate) fn plan_id(view: &View, plan: &Plan) -> String {
    let mut numbers = vec![view.constraints_index()];
    for node in view.registered_nodes() {
        numbers.extend([node.id.0, node.slots.into(), node.takes_streams().into()]);
    }
    for Step { transfer, .. } in &plan.steps {
        numbers.extend([transfer.stream.0, transfer.source.0, transfer.target.0]);
    }

    let bytes = Vec::from_iter(numbers.into_iter().flat_map(u64::to_le_bytes));
    format!("{:.16}", sha256(&bytes).to_string())
}
