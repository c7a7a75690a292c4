//! Raft heartbeats and election timeouts.
//!
//! openraft uses its heartbeat interval as the timeout of each heartbeat, so a leader whose peers are further
//! away than one interval never sees a response. Its interval is therefore set to the timeout that we want,
//! and [`heartbeat_loop`] triggers the heartbeats.

use crate::core::Core;
use crate::settings::Settings;
use std::sync::Arc;
use std::time::Duration;

fn interval_ms(settings: &Settings) -> u64 {
    u64::try_from(settings.raft_heartbeat.as_millis()).unwrap_or(100).max(10)
}

/// Allows for connecting and one request, at a round trip of one and a half intervals.
fn heartbeat_timeout_ms(interval: u64) -> u64 {
    // Planted bug: see tests/simulation/scenarios/network/distance.rs.
    headwater_node_env::fail_point_blocking!("bug.heartbeat_timeout", {
        return interval;
    });
    interval * 4
}

/// openraft's defaults with our timeouts.
pub(crate) fn config(settings: &Settings) -> openraft::Config {
    let interval = interval_ms(settings);
    openraft::Config {
        enable_heartbeat: false,
        heartbeat_interval: heartbeat_timeout_ms(interval),
        // After a message from the leader, a voter refuses votes for the maximum, then waits a random time
        // between the two and starts an election. The minimum is also the timeout of a vote request.
        election_timeout_min: interval * 6,
        election_timeout_max: interval * 9,
        ..openraft::Config::default()
    }
}

/// Sends heartbeats while this member is the leader. openraft keeps at most one in flight per peer.
pub(crate) async fn heartbeat_loop(core: Arc<Core>) {
    let interval = Duration::from_millis(interval_ms(&core.settings));
    let mut stop = core.stop.subscribe();
    loop {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            () = core.env.clock.sleep(interval) => {}
        }
        if core.is_leader() && core.raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}
