//! Expires the pins of backups that have stopped renewing them.

use crate::Controller;
use headwater_node_metadata::{Command, Outcome, Pin, PinCommand};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
/// How long a leader must see a pin without a renewal.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs until cancelled.
pub(crate) async fn expire(controller: Arc<Controller>) {
    let Controller { env, metadata, .. } = &*controller;
    let mut first_seen: BTreeMap<Pin, Duration> = BTreeMap::new();
    loop {
        env.clock.sleep(INTERVAL).await;
        if !metadata.status().is_leader {
            first_seen.clear();
            continue;
        }
        let now = env.clock.monotonic();
        first_seen = metadata.view().pins().map(|pin| (pin, *first_seen.get(&pin).unwrap_or(&now))).collect();
        for (pin, since) in &first_seen {
            if now.saturating_sub(*since) >= TIMEOUT
                && let Ok(Outcome::Applied(_)) =
                    metadata.propose(Command::Pin(PinCommand::Expire(*pin))).await
            {
                tracing::warn!(
                    pin = format!("{:016x}", pin.id),
                    "removed a pin that its backup did not renew"
                );
            }
        }
    }
}
