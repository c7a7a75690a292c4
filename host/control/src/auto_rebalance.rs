//! The leader's loop for automatic rebalancing: decides when to plan, and paces the transfers.

use crate::evaluate::Topology;
use crate::plan::MAX_CONCURRENT_TRANSFERS;
use crate::planner::{Damping, Plan, Step};
use crate::{Controller, rebalance};
use headwater_metadata::{AutoRebalance, NodeId, Ownership, StreamId, View};
use headwater_node_peer::AutoReport;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::JoinSet;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between plans while the nodes, the policy and the settings stay the same.
const PLAN_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a plan is at least this many times as long as planning took.
const PAUSE_FACTOR: u32 = 10;
/// Limit for making a plan, and again for following it.
const PLAN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long every plan must take streams from a node before any of them moves.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// The same under a policy that uses load, so that bursts move nothing.
const LOAD_SETTLE_TIME: Duration = Duration::from_secs(30);
const BUDGET_PERIOD: Duration = Duration::from_secs(60);

/// Runs until cancelled.
pub async fn run(controller: Arc<Controller>) {
    let mut balancer = Balancer::default();
    loop {
        controller.env.clock.sleep(POLL_INTERVAL).await;
        let view = controller.metadata.view();
        match Inputs::of(&controller, &view) {
            Some(inputs) => balancer.round(&controller, &view, inputs).await,
            None => {
                balancer = Balancer::default();
                controller.movement.balance.lock().auto = AutoReport::default();
            }
        }
    }
}

/// A change of these discards the current plan.
#[derive(Default, PartialEq)]
struct Inputs {
    settings: AutoRebalance,
    topology: Topology,
}

impl Inputs {
    /// `None` unless this node should rebalance.
    fn of(controller: &Controller, view: &View) -> Option<Inputs> {
        let settings = view.auto_rebalance();
        let is_active = settings.enabled && controller.metadata.status().is_leader;
        is_active.then(|| Inputs { settings, topology: Topology::of(view) })
    }
}

#[derive(Default)]
struct Balancer {
    inputs: Inputs,
    next_plan: Duration,
    /// The log index of the last plan that found nothing to do or to wait for.
    balanced_index: u64,
    /// Since when every plan has taken streams from a node.
    surplus_since: BTreeMap<NodeId, Duration>,
    last_start: Option<Duration>,
    /// The time and constraints index of recent transfers.
    moved: BTreeMap<StreamId, (Duration, u64)>,
    transfers: JoinSet<()>,
}

impl Balancer {
    async fn round(&mut self, controller: &Arc<Controller>, view: &Arc<View>, inputs: Inputs) {
        let clock = &controller.env.clock;
        let began = clock.monotonic();
        if inputs != self.inputs {
            self.inputs = inputs;
            self.surplus_since.clear();
        } else if began < self.next_plan || view.index() == self.balanced_index {
            return;
        }
        let mut steps = self.plan(controller, view).await;
        let now = clock.monotonic();
        self.next_plan = now + PLAN_INTERVAL.max(now.saturating_sub(began) * PAUSE_FACTOR);

        let sources = steps.iter().map(|step| step.transfer.source);
        self.surplus_since =
            sources.map(|node| (node, *self.surplus_since.get(&node).unwrap_or(&now))).collect();
        let uses_load = view.asked_policy().is_some_and(|policy| policy.needs.load);
        let settle_time = if uses_load { LOAD_SETTLE_TIME } else { SETTLE_TIME };
        steps.retain(|step| {
            step.fixes_violation || now >= self.surplus_since[&step.transfer.source] + settle_time
        });
        if uses_load && !steps.is_empty() {
            // Load reports lag behind transfers.
            self.surplus_since.clear();
        }
        self.follow(controller, steps).await;
    }

    /// Plans, and publishes the findings.
    async fn plan(&mut self, controller: &Controller, view: &Arc<View>) -> Vec<Step> {
        let clock = controller.env.clock.clone();
        let (now, cooldown) = (clock.monotonic(), self.inputs.settings.cooldown);
        self.moved.retain(|_, (at, index)| {
            now.saturating_sub(*at) < cooldown && *index == view.constraints_index()
        });
        let recent = self.moved.keys().copied().filter(|id| view.history(*id).is_empty()).collect();
        let damping = Damping { now_ms: controller.env.now_ms(), recent };
        // Stops the planning thread if this task is cancelled.
        let guard = Arc::new(());
        let alive = Arc::downgrade(&guard);
        let has_time = move || alive.strong_count() > 0 && clock.monotonic() < now + PLAN_TIMEOUT;
        let result = rebalance::plan_with(controller, view, Some(damping), has_time).await;
        let problem = match &result {
            Err(error) => Some(error.to_string()),
            Ok(_) if view.active_policy().is_suspended() => Some("the policy is suspended".to_owned()),
            Ok(plan) => {
                plan.timed_out.then(|| "planning timed out, so some streams were not considered".to_owned())
            }
        };
        let Plan { steps, cooling_down, unstable, .. } = result.unwrap_or_default();
        if steps.is_empty() && cooling_down == 0 && problem.is_none() {
            self.balanced_index = view.index();
        }
        let report = &mut controller.movement.balance.lock().auto;
        if unstable.count > 0 && report.unstable.count == 0 {
            tracing::warn!(
                streams = unstable.count,
                "the policy keeps changing its choice; see `headwater rebalance --status`"
            );
        }
        *report = AutoReport { pending: steps.len() as u64, cooling_down, unstable, problem };
        steps
    }

    /// Starts transfers until the plan is done or obsolete.
    async fn follow(&mut self, controller: &Arc<Controller>, steps: Vec<Step>) {
        let clock = &controller.env.clock;
        let deadline = clock.monotonic() + PLAN_TIMEOUT;
        for step in steps {
            let Some(view) = self.wait_for_budget(controller, deadline).await else { return };
            controller.movement.balance.lock().auto.pending -= 1;
            if !is_current(&view, &step) {
                continue;
            }
            let now = clock.monotonic();
            self.last_start = Some(now);
            self.moved.insert(step.transfer.stream, (now, view.constraints_index()));
            let controller = controller.clone();
            self.transfers.spawn(async move {
                if rebalance::transfer(&controller, step).await.is_ok() {
                    controller.movement.automatic.fetch_add(1, Relaxed);
                }
            });
        }
    }

    /// Waits until another transfer may start. Returns `None` if the plan becomes obsolete first.
    async fn wait_for_budget(&mut self, controller: &Controller, deadline: Duration) -> Option<Arc<View>> {
        let clock = &controller.env.clock;
        let spacing = BUDGET_PERIOD / self.inputs.settings.budget.get();
        loop {
            while self.transfers.try_join_next().is_some() {}
            let (view, now) = (controller.metadata.view(), clock.monotonic());
            if now > deadline || Inputs::of(controller, &view)? != self.inputs {
                return None;
            }
            let delay = match self.transfers.len().max(view.transfer_count()) {
                MAX_CONCURRENT_TRANSFERS.. => spacing,
                _ => self.last_start.map_or(Duration::ZERO, |last| (last + spacing).saturating_sub(now)),
            };
            if delay.is_zero() {
                return Some(view);
            }
            clock.sleep(delay.min(POLL_INTERVAL)).await;
        }
    }
}

/// Whether the stream is still where the plan found it.
fn is_current(view: &View, step: &Step) -> bool {
    view.stream(step.transfer.stream).is_some_and(|stream| {
        matches!(stream.ownership, Ownership::Placed(_) | Ownership::Opened(_))
            && stream.ownership.last_node() == Some(step.transfer.source)
            && stream.epoch == step.transfer.epoch
            && stream.transfer.is_none()
    })
}
