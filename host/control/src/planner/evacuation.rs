//! When to look for streams on the nodes that a change of the policy or of a label forbids.

use super::Plan;
use headwater_node_metadata::{Command, Stream, View};
use std::time::Duration;

/// Minimum time between plans while streams are moving.
const PLAN_INTERVAL: Duration = Duration::from_secs(2);
/// The same while the remaining streams have no permitted node. A refusal may depend on stream counts or load.
const BLOCKED_PLAN_INTERVAL: Duration = Duration::from_secs(60);

/// The progress of an evacuation while the nodes and the policy stay the same. Times are monotonic.
#[derive(Default)]
pub(super) struct Evacuation {
    /// The view's evacuation index at the last plan.
    basis: u64,
    next_plan: Duration,
    /// The same if the labels of a prefix have changed since.
    next_plan_after_change: Duration,
    /// The log index of the last plan that found nothing to move.
    idle_index: Option<u64>,
    /// No stream has to move any more.
    is_complete: bool,
}

impl Evacuation {
    pub(super) fn is_due(&self, view: &View, now: Duration) -> bool {
        if view.evacuation_index() != self.basis {
            return view.is_evacuating() && now >= self.next_plan_after_change;
        }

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
        self.next_plan_after_change = now + PLAN_INTERVAL.max(pause);
        self.basis = view.evacuation_index();
    }

    /// The command that ends the evacuation for the changes that the last plan saw, if it found nothing left to do.
    pub(super) fn end(&self, view: &View) -> Option<Command> {
        if self.is_complete && view.is_evacuating_through(self.basis) {
            Some(Command::EndEvacuation { basis: self.basis })
        } else {
            None
        }
    }
}

/// Whether the stream got its node under the current constraints, from the policy or by force.
pub(super) fn is_decided(view: &View, stream: &Stream) -> bool {
    let is_checked = view.history(stream.id).last().is_some_and(|last| {
        last.index > view.constraints_index_of(stream) && last.decision.node == stream.destination()
    });
    is_checked || view.is_forced(stream)
}
