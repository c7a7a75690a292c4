//! The trigger for a policy that exceeds its configured fault limit. Each node counts its own faults.

use crate::Controller;
use headwater_node_metadata::decision::OnFailure;
use headwater_node_metadata::{Active, Command, Digest};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The period to which the fault limit applies.
const WINDOW: Duration = Duration::from_secs(60);

/// The times and fault counts of one activation's samples from the last minute.
pub(super) struct FaultLimit(VecDeque<(Duration, u64)>);

impl FaultLimit {
    pub(crate) fn new(now: Duration, count: u64) -> FaultLimit {
        FaultLimit(VecDeque::from([(now, count)]))
    }

    /// Takes a sample, and returns the rollback if it is due.
    pub(crate) fn check(&mut self, controller: &Controller, active: &Active) -> Option<Command> {
        let Active { policy, index, .. } = *active;
        let faults = self.sample(controller.env.clock.monotonic(), controller.policies.faults(policy));
        let view = controller.metadata.view();
        let limit = view.policy(policy)?.fault_limit?;
        let fails_closed = view.policy_settings().on_failure == OnFailure::Refuse;
        // As with a manual rollback, wait until the policy's decisions are persisted.
        let is_settled = controller.metadata.settled_since() == Some(index);
        (faults >= u64::from(limit) && !fails_closed && is_settled).then_some(Command::RollBackPolicy {
            policy,
            index,
            faults,
        })
    }

    /// Returns the number of faults in the window.
    fn sample(&mut self, now: Duration, count: u64) -> u64 {
        self.0.push_back((now, count));
        self.0.retain(|(at, _)| now.saturating_sub(*at) <= WINDOW);
        self.0.front().map_or(0, |(_, first)| count.saturating_sub(*first))
    }
}

/// Local fault counts by policy.
pub(super) fn fault_counts(controller: &Controller) -> BTreeMap<Digest, u64> {
    let view = controller.metadata.view();
    view.policies().map(|policy| (policy.digest, controller.policies.faults(policy.digest))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_count_within_any_minute() {
        let mut limit = FaultLimit::new(Duration::from_secs(100), 28);
        let mut sample = |seconds, count| limit.sample(Duration::from_secs(seconds), count);
        assert_eq!(sample(100, 30), 2, "they came before the first look");
        assert_eq!(sample(159, 90), 62);
        assert_eq!(sample(161, 150), 60, "the first two are over, not those of two seconds ago");
        assert_eq!(sample(219, 150), 60);
        assert_eq!(sample(222, 150), 0);
    }
}
