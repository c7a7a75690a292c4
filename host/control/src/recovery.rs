//! The two sides of a takeover: one node recovers a retired session, and that session finds out.

use crate::Controller;
use futures_util::FutureExt;
use futures_util::future::join_all;
use headwater_node_metadata::Session;
use headwater_node_raft::Log;
use headwater_node_store::look_for_seal;
use headwater_node_stream::Streams;
use std::sync::Arc;
use std::time::Duration;

/// A node that does not report its progress in this time is assumed to make none.
const PROGRESS_TIMEOUT: Duration = Duration::from_millis(500);
const SEAL_INTERVAL: Duration = Duration::from_millis(500);

/// Recovers a session, unless another node is doing so. Returns false if it must be retried.
pub(crate) async fn run(controller: &Controller, streams: &Streams, session: Session) -> bool {
    let is_taken = advances_elsewhere(controller, streams.session(), session);
    // The seal position depends on the metadata, so do not act on state that no other node has.
    let (barrier, is_taken) = tokio::join!(biased; controller.metadata.barrier(), is_taken);
    if is_taken {
        return false;
    }
    if let Err(why) = barrier {
        tracing::warn!(%session, %why, "cannot start session recovery; will retry");
        return false;
    }
    tracing::info!(%session, "recovering a retired session");
    // Reopening the streams waits for the archive, whose end a new leader must find first. Polling once requests
    // a write, which gets that done during the recovery.
    controller.metadata.archive(controller.metadata.view().index()).now_or_never();
    match streams.recover(session).await {
        Ok(_) => {
            crate::orphans::delete_orphans(controller, session).await;
            true
        }
        Err(why) => {
            tracing::warn!(%session, %why, "session recovery failed; will retry");
            false
        }
    }
}

/// Whether another node's recovery of a session has advanced within that session's eviction timeout.
async fn advances_elsewhere(controller: &Controller, me: Session, session: Session) -> bool {
    let view = controller.metadata.view();
    let Some(patience) = view.retired(session).map(|retired| retired.evict_after) else { return false };
    let others = view.sessions().map(|live| live.session).filter(|other| *other != me);
    let requests = others.filter(|other| controller.metadata.unreachable_for(*other).is_none()).map(
        |other| async move {
            let recoveries =
                controller.env.timeout(PROGRESS_TIMEOUT, controller.peers.recoveries(other.node)).await;
            recoveries?.ok()?.remove(&session)
        },
    );
    join_all(requests).await.into_iter().flatten().any(|idle| idle < patience)
}

/// Ends this node's session if it was evicted while the node is cut off from its peers. Only the store tells that
/// from a loss of the quorum, during which the node must go on serving.
pub(crate) async fn watch_for_seal(controller: Arc<Controller>, streams: Streams) {
    let lease = controller.metadata.lease();
    let mut had_lease = true;
    loop {
        controller.env.clock.sleep(SEAL_INTERVAL).await;
        let has_lease = lease.holds(streams.session());
        if !has_lease && !had_lease {
            look_for_seal(streams.wal(), controller.stores.wal()).await;
        }
        had_lease = has_lease;
    }
}
