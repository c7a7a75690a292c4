//! Notices that something else has removed the file WAL or a directory store, and saves what is still in memory.

use crate::Components;
use headwater_node_admin_api::Phase;
use headwater_node_store::StoreError;
use headwater_node_stream::Streams;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until cancelled. A write checks the WAL too, but an idle node has none.
pub(crate) async fn monitor(parts: Arc<Components>, streams: Streams) {
    loop {
        for store in parts.stores.all() {
            store.look_for_directory().await;
        }
        streams.wal().look_for_removal().await;
        parts.env.clock.sleep(INTERVAL).await;
    }
}

/// Resolves once the WAL has been removed and no stream depends on it any more. Fails if no new WAL can be started
/// in a separate WAL store.
///
/// There is no timeout, because a new session would need the store and a quorum as well.
pub(crate) async fn rescue(parts: &Components, streams: &Streams) -> Result<(), StoreError> {
    let cause = streams.wal().removed().await;
    tracing::error!(
        "{cause}. Committing its appends from memory, and then starting a new one. Make sure that the store is \
         mounted, and that nothing else changes its files"
    );
    parts.phase.send_replace(Phase::Probing);
    streams.rescue().await;

    let Some((location, store)) = parts.stores.separate() else { return Ok(()) };
    store.check_cluster().await.map_err(|error| StoreError::Failed {
        what: format!("keep the WAL in --wal-store {}", location.url),
        reason: format!("it was emptied or cannot be read ({error}). This node has committed its appends to --store. Start it again"),
    })
}
