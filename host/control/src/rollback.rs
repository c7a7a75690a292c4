//! Rolls back the active policy when it exceeds its configured fault limit.
//!
//! Each node counts its own faults. The first to reach the limit proposes the rollback, which applies once.

use crate::Controller;
use headwater_metadata::decision::OnFailure;
use headwater_metadata::{Command, Digest, Outcome};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The period to which the fault limit applies.
const WINDOW: Duration = Duration::from_secs(60);

/// Fault count samples from the last minute, for the policy activated at log `index`.
struct Window {
    policy: Digest,
    index: u64,
    samples: VecDeque<(Duration, u64)>,
}

/// Monitors faults until cancelled.
pub async fn run(controller: Arc<Controller>) {
    let mut last = faults(&controller);
    let mut window = Window { policy: Digest::BUILTIN, index: 0, samples: VecDeque::new() };
    loop {
        let index = controller.metadata.view().active_policy().index;
        tokio::select! {
            biased;
            () = next_activation(&controller, index) => {}
            () = controller.env.clock.sleep(POLL_INTERVAL) => {}
        }
        let view = controller.metadata.view();
        let active = view.active_policy().clone();
        let limit = view.policy(active.policy).and_then(|policy| policy.fault_limit);
        let now = (controller.env.clock.monotonic(), controller.policies.faults(active.policy));
        if window.index != active.index || window.policy != active.policy {
            // The policy cannot have failed between the last sample and its activation.
            let before = last.get(&active.policy).copied().unwrap_or(0);
            let samples = VecDeque::from([(now.0, before)]);
            window = Window { policy: active.policy, index: active.index, samples };
        }
        last = faults(&controller);
        let faults = window.faults(now);
        let fails_closed = view.policy_settings().on_failure == OnFailure::Refuse;
        if fails_closed || limit.is_none_or(|limit| faults < u64::from(limit)) {
            continue;
        }
        // As with a manual rollback, wait until the policy's decisions are persisted.
        if controller.metadata.settled_since() != Some(active.index) {
            continue;
        }
        let command = Command::RollBackPolicy { policy: active.policy, index: active.index, faults };
        match controller.metadata.propose(command).await {
            Ok(Outcome::Applied(_)) => {
                tracing::error!(policy = %active.policy, faults, "the policy exceeded its fault limit and was rolled back");
            }
            Ok(_) => {}
            Err(why) => tracing::warn!(%why, "failed to roll back a policy that exceeded its fault limit"),
        }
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

/// Local fault counts by policy.
fn faults(controller: &Controller) -> BTreeMap<Digest, u64> {
    let view = controller.metadata.view();
    view.policies().map(|policy| (policy.digest, controller.policies.faults(policy.digest))).collect()
}

impl Window {
    /// Adds a sample and returns the number of faults in the window.
    fn faults(&mut self, now: (Duration, u64)) -> u64 {
        self.samples.push_back(now);
        while self.samples.front().is_some_and(|first| now.0.saturating_sub(first.0) > WINDOW) {
            self.samples.pop_front();
        }
        now.1.saturating_sub(self.samples.front().map_or(now.1, |first| first.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_count_within_any_minute() {
        let at = |seconds, faults| (Duration::from_secs(seconds), faults);
        let mut window = Window { policy: Digest([1; 32]), index: 5, samples: VecDeque::from([at(100, 28)]) };
        assert_eq!(window.faults(at(100, 30)), 2, "they came before the first look");
        assert_eq!(window.faults(at(159, 90)), 62);
        assert_eq!(window.faults(at(161, 150)), 60, "the first two are over, not those of two seconds ago");
        assert_eq!(window.faults(at(219, 150)), 60);
        assert_eq!(window.faults(at(222, 150)), 0);
    }
}
