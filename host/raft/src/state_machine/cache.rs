//! Trims the state's cache of decoded streams. Apply does so too, but reads fill it while the log is idle.

use super::StateMachine;
use crate::core::Core;
use std::sync::Arc;
use std::time::Duration;

const TRIM_INTERVAL: Duration = Duration::from_millis(500);

impl StateMachine {
    async fn trim_cache(&mut self) {
        self.state.trim_cache();
        // The current view keeps the evicted streams alive.
        self.publish(false);
    }
}

/// Runs until shutdown.
pub(crate) async fn trim_loop(core: Arc<Core>) {
    let mut stop = core.stop.subscribe();
    loop {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            () = core.env.clock.sleep(TRIM_INTERVAL) => {}
        }
        while core.published.view().cache_is_over_capacity() {
            if core.raft.with_state_machine(|machine| Box::pin(machine.trim_cache())).await.is_err() {
                return;
            }
        }
    }
}
