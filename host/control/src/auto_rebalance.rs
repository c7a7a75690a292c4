//! The leader's loop for automatic rebalancing, and for evacuating forbidden nodes. [`Rebalancer`] makes its decisions.

use crate::planner::{Next, Plan, Rebalancer, Scope};
use crate::{Controller, rebalance};
use headwater_node_metadata::View;
use headwater_node_peer::AutoReport;
use headwater_node_policy::Purpose;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::task::JoinSet;

/// Runs until cancelled.
pub(crate) async fn run(controller: Arc<Controller>) {
    let mut rebalancer = Rebalancer::default();
    let mut transfers = JoinSet::new();
    loop {
        controller.env.clock.sleep(Rebalancer::POLL_INTERVAL).await;
        let view = controller.metadata.view();
        let has_work = view.auto_rebalance().enabled || view.is_evacuating();
        if !has_work || !controller.metadata.status().is_leader {
            (rebalancer, transfers) = (Rebalancer::default(), JoinSet::new());
            controller.movement.balance.lock().auto = AutoReport::default();
            continue;
        }

        if view.is_evacuating() {
            headwater_node_env::fail_point!("evacuation.plan", { continue });
        }

        if let Some(scope) = rebalancer.due(&view, controller.env.clock.monotonic()) {
            plan(&controller, &view, scope, &mut rebalancer).await;
            follow(&controller, &mut rebalancer, &mut transfers).await;
        }
        if let Some(command) = rebalancer.end_of_evacuation(&view)
            && let Err(error) = controller.metadata.propose(command).await
        {
            tracing::debug!(%error, "failed to record the end of an evacuation; will retry");
        }
    }
}

/// Plans, and publishes the findings.
async fn plan(controller: &Controller, view: &Arc<View>, scope: Scope, rebalancer: &mut Rebalancer) {
    let clock = controller.env.clock.clone();
    let began = clock.monotonic();
    let damping = rebalancer.damping(view, began, controller.env.now_ms());
    // Stops the planning thread if this task is cancelled.
    let guard = Arc::new(());
    let alive = Arc::downgrade(&guard);
    let has_time = move || alive.strong_count() > 0 && clock.monotonic() < began + Rebalancer::PLAN_TIMEOUT;
    let plan = rebalance::plan_with(controller, Purpose::Live, view, scope, Some(damping), has_time).await;
    let plan = plan.unwrap_or_else(|error| Plan { error: Some(error), ..Plan::default() });
    let report = rebalancer.accept(view, scope, plan, began, controller.env.clock.monotonic());
    let published = &mut controller.movement.balance.lock().auto;
    if report.unstable.count > 0 && published.unstable.count == 0 {
        let streams = report.unstable.count;
        tracing::warn!(streams, "the policy keeps changing its choice; see `headwater rebalance --status`");
    }
    *published = report;
}

/// Starts transfers until the plan is done or obsolete.
async fn follow(controller: &Arc<Controller>, rebalancer: &mut Rebalancer, transfers: &mut JoinSet<()>) {
    let clock = &controller.env.clock;
    while controller.metadata.status().is_leader {
        while transfers.try_join_next().is_some() {}
        let queued = rebalancer.queued();
        let next = rebalancer.next(&controller.metadata.view(), clock.monotonic(), transfers.len());
        controller.movement.balance.lock().auto.pending -= queued - rebalancer.queued();
        match next {
            Next::Start(step) => {
                let controller = controller.clone();
                transfers.spawn(async move {
                    if rebalance::transfer(&controller, *step).await.is_ok() {
                        controller.movement.automatic.fetch_add(1, Relaxed);
                    }
                });
            }
            Next::Wait(delay) => clock.sleep(delay).await,
            Next::Done => return,
        }
    }
    *rebalancer = Rebalancer::default();
}
