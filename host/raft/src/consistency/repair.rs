//! Replaces a diverged state with a peer's. The member's log and vote are unaffected, so it stays in Raft
//! meanwhile, but it does not lead.

use crate::core::Core;
use crate::membership;
use std::sync::Arc;
use std::time::Duration;

use super::{ConsistencyStatus, DivergenceMarker};

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Repairs a diverged state, retrying indefinitely. The node must have no session meanwhile.
pub(crate) async fn repair(core: &Arc<Core>) {
    if !core.consistency.is_diverged() {
        return;
    }
    core.raft.runtime_config().elect(false);
    let mut last_error = String::new();
    while let Err(why) = try_repair(core).await {
        if why != last_error {
            tracing::warn!(why, "state repair failed; retrying");
            last_error = why;
        }
        core.env.clock.sleep(RETRY_DELAY).await;
    }
    core.consistency.repaired();
    core.update_election_eligibility();
    tracing::warn!(index = core.published.applied(), "metadata state repaired");
}

async fn try_repair(core: &Arc<Core>) -> Result<(), String> {
    if !membership::transfer_leadership(core).await {
        return Err("cannot transfer leadership: no other voter can take over".to_owned());
    }
    let sources = core.consistency.known.lock().sources.clone();
    let loaded =
        core.peers.fetch_state(&core.snapshots, &core.members(), &sources, core.published.applied()).await;
    let loaded = loaded.map_err(|error| error.to_string())?;
    let adopted = core.raft.with_state_machine(|machine| Box::pin(machine.adopt(loaded))).await;
    let adopted = adopted.map_err(|error| error.to_string())?;
    let generation = adopted.map_err(|error| error.to_string())?;
    // Persist the new state so that a restart cannot restore the old one. A snapshot from the leader may have
    // superseded it meanwhile.
    loop {
        if core.snapshots.current().is_some_and(|snapshot| snapshot.generation >= generation) {
            break;
        }
        core.raft.trigger().snapshot().await.map_err(|error| error.to_string())?;
        core.env.clock.sleep(RETRY_DELAY / 10).await;
    }
    let env = core.env.clone();
    let paths = core.paths.clone();
    core.env.blocking(move || DivergenceMarker::clear(&env, &paths)).await.map_err(|error| error.to_string())
}

impl super::Consistency {
    fn repaired(&self) {
        let mut known = self.known.lock();
        known.sources.clear();
        known.fencing.differing.clear();
        known.placement.differing.clear();
        drop(known);
        self.status.send_replace(ConsistencyStatus::Sound);
        self.trigger_check();
    }
}
