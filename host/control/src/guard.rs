//! Rolls the active policy back when it fails too often here, if an operator has set a limit for it.
//!
//! Each node counts its own; the first that passes the limit proposes, and the log takes it once.

use crate::Controller;
use headwater_metadata::{Command, Digest, Outcome};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const LOOK: Duration = Duration::from_millis(250);
/// The limit is so many faults in this time.
const WINDOW: Duration = Duration::from_secs(60);

/// How often a policy had failed at each look of the last minute, since its activation at this log index.
struct Window {
    policy: Digest,
    index: u64,
    looks: VecDeque<(Duration, u64)>,
}

/// Watches for ever.
pub async fn run(controller: Arc<Controller>) {
    let mut last = faults(&controller);
    let mut window = Window { policy: Digest::BUILTIN, index: 0, looks: VecDeque::new() };
    loop {
        let index = controller.metadata.view().active_policy().index;
        tokio::select! {
            biased;
            () = another_decides(&controller, index) => {}
            () = controller.env.clock.sleep(LOOK) => {}
        }
        let view = controller.metadata.view();
        let active = view.active_policy().clone();
        let limit = view.policy(active.policy).and_then(|policy| policy.fault_limit);
        let now = (controller.env.clock.monotonic(), controller.policies.faults(active.policy));
        if window.index != active.index || window.policy != active.policy {
            // It has not failed between the last look and its activation.
            let before = last.get(&active.policy).copied().unwrap_or(0);
            let looks = VecDeque::from([(now.0, before)]);
            window = Window { policy: active.policy, index: active.index, looks };
        }
        last = faults(&controller);
        let faults = window.faults(now);
        if limit.is_none_or(|limit| faults < u64::from(limit)) {
            continue;
        }
        // Not before what it decided is saved, as with an operator's rollback.
        if controller.metadata.settled_since() != Some(active.index) {
            continue;
        }
        let command = Command::RollBackPolicy { policy: active.policy, index: active.index, faults };
        match controller.metadata.propose(command).await {
            Ok(Outcome::Applied(_)) => {
                tracing::error!(policy = %active.policy, faults, "the policy failed too often and was rolled back");
            }
            Ok(_) => {}
            Err(why) => tracing::warn!(%why, "a policy that fails too often is not rolled back yet"),
        }
    }
}

/// Waits until another policy was activated: what that one did before is not counted.
async fn another_decides(controller: &Controller, index: u64) {
    let mut views = controller.metadata.views();
    while controller.metadata.view().active_policy().index == index {
        if views.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// How often each policy has failed here.
fn faults(controller: &Controller) -> BTreeMap<Digest, u64> {
    let view = controller.metadata.view();
    view.policies().map(|policy| (policy.digest, controller.policies.faults(policy.digest))).collect()
}

impl Window {
    /// Looks again; how many faults of the last minute it has seen.
    fn faults(&mut self, now: (Duration, u64)) -> u64 {
        self.looks.push_back(now);
        while self.looks.front().is_some_and(|first| now.0.saturating_sub(first.0) > WINDOW) {
            self.looks.pop_front();
        }
        now.1.saturating_sub(self.looks.front().map_or(now.1, |first| first.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_count_within_any_minute() {
        let at = |seconds, faults| (Duration::from_secs(seconds), faults);
        let mut window = Window { policy: Digest([1; 32]), index: 5, looks: VecDeque::from([at(100, 28)]) };
        assert_eq!(window.faults(at(100, 30)), 2, "they came before the first look");
        assert_eq!(window.faults(at(159, 90)), 62);
        assert_eq!(window.faults(at(161, 150)), 60, "the first two are over, not those of two seconds ago");
        assert_eq!(window.faults(at(219, 150)), 60);
        assert_eq!(window.faults(at(222, 150)), 0);
    }
}
