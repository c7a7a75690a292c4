//! Bounds what the state keeps in memory. Apply does some of this too, but reads fill the cache while the log is idle.

use super::{FlushSlot, StateMachine};
use crate::core::Core;
use headwater_node_metadata::version::V18;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);
/// The changed rows that trigger a snapshot. Each takes about 500 bytes.
const MAX_PENDING_ROWS: usize = 30_000;
/// Below cluster version 18, a snapshot rewrites everything. So it waits for a changed row per this many of its bytes.
const SNAPSHOT_BYTES_PER_ROW: u64 = 1_000;

impl StateMachine {
    async fn free_memory(&mut self) {
        self.rebase();
        self.state.trim_cache();
        // The current view keeps both alive.
        self.publish(false);
    }
}

/// Runs until shutdown.
pub(crate) async fn run(core: Arc<Core>, flushed: FlushSlot) {
    let mut stop = core.stop.subscribe();
    loop {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            () = core.env.clock.sleep(INTERVAL) => {}
        }
        core.served.expire(core.env.clock.monotonic());
        let has_flushed = flushed.lock().is_some();
        if (has_flushed || core.published.view().cache_is_over_capacity())
            && core.raft.with_state_machine(|machine| Box::pin(machine.free_memory())).await.is_err()
        {
            return;
        }
        if needs_flush(&core) && core.raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}

fn needs_flush(core: &Core) -> bool {
    let view = core.published.view();
    let rewritten = core.snapshots.current().filter(|_| view.version() < V18).map_or(0, |it| it.len);
    view.pending_rows() > max_pending_rows().max((rewritten / SNAPSHOT_BYTES_PER_ROW) as usize)
}

fn max_pending_rows() -> usize {
    headwater_node_env::fail_point_blocking!("raft.engine.tiny", {
        return 20;
    });
    MAX_PENDING_ROWS
}
