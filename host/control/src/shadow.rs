//! Has the shadow policy judge what was decided, beside everything else.
//!
//! It gets a fifth of one core at most, some milliseconds at a time: a candidate that is slow judges less, and slows
//! nobody.

use crate::Controller;
use std::sync::Arc;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(50);
/// After that long it is asked nothing more before the next pause.
const TURN: Duration = Duration::from_millis(12);

/// Judges for ever.
pub async fn run(controller: Arc<Controller>) {
    let clock = &controller.env.clock;
    let mut pause = PAUSE;
    loop {
        clock.sleep(pause).await;
        if controller.policies.findings().is_none() {
            pause = PAUSE * 10;
            continue;
        }
        let (policies, view, began) =
            (controller.policies.clone(), controller.metadata.view(), clock.monotonic());
        let ticking = clock.clone();
        let time = move || ticking.monotonic().saturating_sub(began) < TURN;
        let judged =
            tokio::task::spawn_blocking(move || policies.judge(|node| view.session_of(node).is_some(), time));
        if let Err(error) = judged.await {
            tracing::error!(%error, "the shadow policy could not be asked");
        }
        pause = PAUSE.max(clock.monotonic().saturating_sub(began) * 4);
    }
}
