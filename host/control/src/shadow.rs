//! Evaluates past placements with the shadow policy in the background.
//!
//! It uses at most a fifth of a core, in short slices, so a slow policy evaluates fewer placements and delays
//! nothing else.

use crate::Controller;
use std::sync::Arc;
use std::time::Duration;

const MIN_DELAY: Duration = Duration::from_millis(50);
/// No new evaluation starts after this much of a round.
const TIME_SLICE: Duration = Duration::from_millis(12);

/// Evaluates until cancelled.
pub(crate) async fn run(controller: Arc<Controller>) {
    let clock = &controller.env.clock;
    let mut delay = MIN_DELAY;
    loop {
        clock.sleep(delay).await;
        if controller.policies.findings().is_none() {
            delay = MIN_DELAY * 10;
            continue;
        }
        let policies = controller.policies.clone();
        let view = controller.metadata.view();
        let began = clock.monotonic();
        let ticking = clock.clone();
        let time = move || ticking.monotonic().saturating_sub(began) < TIME_SLICE;
        let evaluation = controller
            .env
            .spawn_blocking(move || policies.judge(|node| view.session_of(node).is_some(), time));
        if let Err(error) = evaluation.await {
            tracing::error!(%error, "shadow policy evaluation failed");
        }
        delay = MIN_DELAY.max(clock.monotonic().saturating_sub(began) * 4);
    }
}
