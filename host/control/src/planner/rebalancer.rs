//! The state of automatic rebalancing and of evacuations: when to plan, which transfers have settled, and when each may start.

use super::evacuation::Evacuation;
use super::{Damping, Plan, Scope, Settling, Step, with_traffic};
use crate::evaluate::Topology;
use crate::plan::MAX_CONCURRENT_TRANSFERS;
use headwater_node_metadata::{AutoRebalance, Command, Ownership, Placement, StreamId, View};
use headwater_node_peer::{AutoReport, ClusterTraffic};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Minimum time between plans while the nodes, the policy and the settings stay the same.
const PLAN_INTERVAL: Duration = Duration::from_secs(10);
/// The same under a policy that uses traffic. Longer intervals could miss writers that change nodes in between.
const TRAFFIC_PLAN_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a plan is at least this many times as long as planning took.
const PAUSE_FACTOR: u32 = 10;
/// The same under a policy that uses traffic. It is 1 while transfers are settling.
const TRAFFIC_PAUSE_FACTOR: u32 = 3;
/// How long all plans must agree before a transfer starts.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// The same under a policy that uses load, so that bursts move nothing.
const LOAD_SETTLE_TIME: Duration = Duration::from_secs(30);
/// The same under a policy that uses traffic, which is already smoothed.
const TRAFFIC_SETTLE_TIME: Duration = Duration::from_secs(25);
const BUDGET_PERIOD: Duration = Duration::from_secs(60);

/// Decides what the leader's loop does. Times are monotonic.
#[derive(Default)]
pub struct Rebalancer {
    /// A change of these discards the current plan.
    inputs: (AutoRebalance, Topology),
    evacuation: Evacuation,
    next_plan: Duration,
    /// The log index of the last plan that found nothing to do or to wait for.
    balanced_index: Option<u64>,
    /// Since when all plans have agreed.
    settling: BTreeMap<Settling, Duration>,
    /// The settled transfers that have not started.
    queue: VecDeque<Step>,
    /// When the rest of `queue` is too old.
    deadline: Duration,
    /// When the budget allows the next transfer.
    next_start: Duration,
    /// The group of the last transfer.
    moving_group: Option<Settling>,
    /// The time and constraints index of recent transfers.
    moved: BTreeMap<StreamId, (Duration, u64)>,
}

/// What to do about the current plan.
pub(crate) enum Next {
    Start(Box<Step>),
    Wait(Duration),
    /// It is complete or obsolete.
    Done,
}

impl Rebalancer {
    /// How often the leader checks whether a plan is due.
    pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
    /// Limit for making a plan, and again for following it.
    pub(crate) const PLAN_TIMEOUT: Duration = Duration::from_secs(60);

    /// Runs one poll interval of the leader's loop without a cluster, and returns the transfers that start in it.
    /// `now` is also the wall clock, which cool-downs compare with the times of log entries.
    pub fn tick(
        &mut self,
        mut now: Duration,
        view: &View,
        placement: &dyn Placement,
        traffic: &ClusterTraffic,
    ) -> Vec<Step> {
        let end = now + Self::POLL_INTERVAL;
        let mut started = Vec::new();
        if let Some(scope) = self.due(view, now) {
            let damping = self.damping(view, now, now.as_millis() as u64);
            self.accept(view, scope, with_traffic(view, placement, traffic, Some(&damping), scope), now, now);
        }
        while now < end {
            match self.next(view, now, 0) {
                Next::Start(step) => started.push(*step),
                Next::Wait(delay) => now += delay,
                Next::Done => break,
            }
        }
        started
    }

    /// What to plan now, if anything.
    pub(crate) fn due(&mut self, view: &View, now: Duration) -> Option<Scope> {
        let inputs = (view.auto_rebalance(), Topology::of(view));
        if inputs != self.inputs {
            self.inputs = inputs;
            self.evacuation = Evacuation::default();
            self.next_plan = Duration::ZERO;
            self.balanced_index = None;
            self.settling.clear();
            self.queue.clear();
            self.next_start = self.next_start.min(now + self.spacing());
        }

        let may_be_unbalanced = now >= self.next_plan && self.balanced_index != Some(view.index());
        if !self.queue.is_empty() {
            None
        } else if self.evacuation.is_due(view, now) {
            Some(Scope::Forbidden)
        } else if view.auto_rebalance().enabled && may_be_unbalanced {
            Some(Scope::All)
        } else {
            None
        }
    }

    /// The command that ends the evacuation, if the last plan found it complete.
    pub(crate) fn end_of_evacuation(&self, view: &View) -> Option<Command> {
        if self.inputs.1 == Topology::of(view) { self.evacuation.end(view) } else { None }
    }

    pub(crate) fn damping(&mut self, view: &View, now: Duration, now_ms: u64) -> Damping {
        let cooldown = view.auto_rebalance().cooldown;
        self.moved.retain(|_, (at, index)| {
            now.saturating_sub(*at) < cooldown && *index == view.constraints_index()
        });
        let recent = self.moved.keys().copied().filter(|id| view.history(*id).is_empty()).collect();
        Damping { now_ms, recent, settling: self.settling.keys().cloned().collect() }
    }

    /// Queues the transfers of a plan that was made between `began` and `now`.
    pub(crate) fn accept(
        &mut self,
        view: &View,
        scope: Scope,
        plan: Plan,
        began: Duration,
        now: Duration,
    ) -> AutoReport {
        self.deadline = now + Self::PLAN_TIMEOUT;
        self.moving_group = None;
        match scope {
            Scope::All => self.accept_rebalance(view, plan, began, now),
            Scope::Forbidden => {
                self.evacuation.accept(view, &plan, now, now.saturating_sub(began) * PAUSE_FACTOR);
                // This report replaces that of the last rebalance.
                self.balanced_index = None;
                let problem = problem(view, &plan);
                self.queue = plan.steps.into();
                AutoReport { pending: self.queued(), problem, ..AutoReport::default() }
            }
        }
    }

    /// Queues only the transfers that have settled.
    fn accept_rebalance(
        &mut self,
        view: &View,
        mut plan: Plan,
        began: Duration,
        now: Duration,
    ) -> AutoReport {
        let problem = problem(view, &plan);
        if !plan.missing.is_empty() {
            // Such a node looks idle, and its clients seem to connect to the owners.
            plan.steps.retain(|step| step.fixes_violation);
        }
        let Plan { mut steps, cooling_down, unstable, uses_traffic, uses_load, .. } = plan;
        // Traffic can change without a log entry.
        if steps.is_empty() && cooling_down == 0 && problem.is_none() && !uses_traffic {
            self.balanced_index = Some(view.index());
        }
        let report = AutoReport { pending: steps.len() as u64, cooling_down, unstable, problem };
        let (interval, settle_time) = match (uses_traffic, uses_load) {
            (true, _) => (TRAFFIC_PLAN_INTERVAL, TRAFFIC_SETTLE_TIME),
            (false, true) => (PLAN_INTERVAL, LOAD_SETTLE_TIME),
            (false, false) => (PLAN_INTERVAL, SETTLE_TIME),
        };
        let factor = match (uses_traffic, steps.is_empty()) {
            (false, _) => PAUSE_FACTOR,
            (true, true) => TRAFFIC_PAUSE_FACTOR,
            (true, false) => 1,
        };
        self.next_plan = now + interval.max(now.saturating_sub(began) * factor);

        let since = |step: &Step| (step.settling.clone(), *self.settling.get(&step.settling).unwrap_or(&now));
        self.settling = steps.iter().map(since).collect();
        steps.retain(|step| step.fixes_violation || now >= self.settling[&step.settling] + settle_time);
        if uses_load && !uses_traffic && !steps.is_empty() {
            // Load reports lag behind transfers.
            self.settling.clear();
        }
        self.queue = steps.into();
        report
    }

    /// `in_flight` counts the started transfers that the view may not have yet.
    pub(crate) fn next(&mut self, view: &View, now: Duration, in_flight: usize) -> Next {
        if self.inputs != (view.auto_rebalance(), Topology::of(view)) {
            self.queue.clear();
        }
        while self.queue.pop_front_if(|step| !is_current(view, step)).is_some() {}
        let Some(step) = self.queue.pop_front() else { return Next::Done };
        // The rest of a group follows at once, and the next transfer waits for the budget that it used.
        let follows = self.moving_group.as_ref() == Some(&step.settling);
        if now > self.deadline && !follows {
            self.queue.clear();
            return Next::Done;
        }
        let delay = match in_flight.max(view.transfer_count()) {
            MAX_CONCURRENT_TRANSFERS.. => self.spacing(),
            _ if follows => Duration::ZERO,
            _ => self.next_start.saturating_sub(now),
        };
        if !delay.is_zero() {
            self.queue.push_front(step);
            return Next::Wait(delay.min(Self::POLL_INTERVAL));
        }
        self.next_start = self.next_start.max(now) + self.spacing();
        self.moving_group = Some(step.settling.clone()).filter(|it| matches!(it, Settling::Group(_)));
        self.moved.insert(step.transfer.stream, (now, view.constraints_index()));
        Next::Start(Box::new(step))
    }

    /// The number of settled transfers that have not started.
    pub(crate) fn queued(&self) -> u64 {
        self.queue.len() as u64
    }

    fn spacing(&self) -> Duration {
        BUDGET_PERIOD / self.inputs.0.budget.get()
    }
}

fn problem(view: &View, plan: &Plan) -> Option<String> {
    if let Some(error) = plan.error {
        Some(error.to_string())
    } else if view.active_policy().is_suspended() {
        Some("the policy is suspended".to_owned())
    } else if let Some(node) = plan.missing.first() {
        Some(format!("node {node} does not report its traffic, so only streams on forbidden nodes move"))
    } else {
        plan.timed_out.then(|| "planning timed out, so some streams were not considered".to_owned())
    }
}

/// Whether the stream is still where the plan found it, with the same labels.
fn is_current(view: &View, step: &Step) -> bool {
    if let Command::TransferChecked { stream, basis, .. } = step.command
        && basis != view.basis(stream)
    {
        return false;
    }

    view.stream(step.transfer.stream).is_some_and(|stream| {
        matches!(stream.ownership, Ownership::Placed(_) | Ownership::Opened(_))
            && stream.ownership.last_node() == Some(step.transfer.source)
            && stream.epoch == step.transfer.epoch
            && stream.transfer.is_none()
    })
}
