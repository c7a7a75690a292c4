//! Keeps close timers from running out while this node cannot check credentials. See `docs/design/lifecycle.md`.

use crate::frontend::Frontend;
use crate::shared::Shared;
use headwater_node_env::BoxFuture;
use headwater_node_peer::announce_outage;
use std::sync::Arc;
use std::time::Duration;

/// Shorter than the margin that a close timer adds to its limit.
const INTERVAL: Duration = Duration::from_millis(200);
/// A refused writer is expected to retry within this time.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

impl Frontend {
    /// Restarts the waits of close timers whenever credentials cannot be checked. Returns only with `--auth none`.
    pub fn report_auth_outages(&self) -> BoxFuture<'static, ()> {
        Box::pin(report(self.shared.clone()))
    }
}

async fn report(shared: Arc<Shared>) {
    let Some(auth) = &shared.auth else { return };
    let mut was_down = false;
    loop {
        shared.env.clock.sleep(INTERVAL).await;
        let is_down = !auth.is_available();
        // An outage ends between two samples, so the later one counts too.
        if is_down || was_down {
            if let Some(streams) = shared.streams.load_full() {
                streams.record_outage();
            }
            // A broken node that no writer uses must not hold up the timers of the whole cluster.
            if auth.had_unverified_write(MAX_RETRY_DELAY) {
                tell_other_nodes(&shared);
            }
        }
        was_down = is_down;
    }
}

/// Any node may own the stream of a refused writer. Failures are ignored, because the next sample repeats the call.
fn tell_other_nodes(shared: &Arc<Shared>) {
    let view = shared.log.view();
    for node in view.sessions().map(|live| live.session.node).filter(|node| *node != shared.node) {
        let shared = shared.clone();
        tokio::spawn(async move {
            shared.env.timeout(ANNOUNCE_TIMEOUT, announce_outage(&*shared.peers, node)).await;
        });
    }
}
