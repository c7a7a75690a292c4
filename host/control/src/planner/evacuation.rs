//! When to look for streams on the nodes that the last change of the policy or of a label forbids.

use super::Plan;
use headwater_node_metadata::{Stream, View};
use std::time::Duration;

/// Minimum time between plans while streams are moving.
const PLAN_INTERVAL: Duration = Duration::from_secs(2);
/// The same while the remaining streams have no permitted node. A refusal may depend on stream counts or load.
const BLOCKED_PLAN_INTERVAL: Duration = Duration::from_secs(60);

/// The progress of an evacuation while the nodes and the policy stay the same. Times are monotonic.
#[derive(Default)]
pub(super) struct Evacuation {
    next_plan: Duration,
    /// The log index of the last plan that found nothing to move.
    idle_index: Option<u64>,
    /// No stream has to move any more.
    pub is_complete: bool,
}

impl Evacuation {
    pub(super) fn is_due(&self, view: &View, now: Duration) -> bool {
        let has_changed = self.idle_index != Some(view.index());
        view.is_evacuating() && !self.is_complete && has_changed && now >= self.next_plan
    }

    /// Schedules the plan after this one, at least `pause` from `now`.
    pub(super) fn accept(&mut self, view: &View, plan: &Plan, now: Duration, pause: Duration) {
        let is_idle = plan.steps.is_empty() && plan.error.is_none() && !plan.timed_out;
        let is_blocked = is_idle && !plan.blocked.is_empty();
        if is_idle {
            self.idle_index = Some(view.index());
        }

        // A pending transfer may still be cancelled.
        let has_transfers = view.transfer_count() > 0;
        self.is_complete = is_idle && !is_blocked && !has_transfers;

        let interval = if is_blocked && !has_transfers { BLOCKED_PLAN_INTERVAL } else { PLAN_INTERVAL };
        self.next_plan = now + interval.max(pause);
    }
}

/// Whether the stream got its node under the current constraints, from the policy or by force.
pub(super) fn is_decided(view: &View, stream: &Stream) -> bool {
    let is_checked = view.history(stream.id).last().is_some_and(|last| {
        last.index > view.constraints_index() && last.decision.node == stream.destination()
    });
    is_checked || view.is_forced(stream)
}
