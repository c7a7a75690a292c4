//! The checks that precede every deletion of stream data.

use crate::log::Log;
use headwater_node_env::BoxFuture;
use headwater_node_metadata::LogPoint;
use headwater_node_raft::BoxError;
use headwater_node_store::{Pinned, Store};
use std::sync::Arc;

/// Fails unless the archive in the store reaches an index. A database can lose what was archived.
type Confirm = dyn Fn(u64) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync;

/// Grants the handle through which stream data is deleted from the main store. Cheap to clone.
#[derive(Clone)]
pub struct Deleter {
    log: Arc<dyn Log>,
    store: Store,
    confirm: Arc<Confirm>,
}

impl Deleter {
    /// `confirm` must fail unless the archive in `store` reaches the given index.
    pub fn new(
        log: Arc<dyn Log>,
        store: Store,
        confirm: impl Fn(u64) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync + 'static,
    ) -> Deleter {
        Deleter { log, store, confirm: Arc::new(confirm) }
    }

    /// Returns the store from which to delete the objects that the local view no longer needs. Returns `None` on
    /// failure and during a backup.
    ///
    /// Archives the view and advances the store's GC watermark, so that neither a restore nor a node runs on older
    /// metadata. The store is pinned to a server whose archive has the view, because a replica that is promoted
    /// without it still needs the objects.
    pub async fn prepare(&self) -> Option<Pinned> {
        let reached = self.log.reached()?;
        match self.advance_watermark(reached).await {
            Ok(_) if self.log.view().is_pinned() => None,
            Ok(store) => Some(store),
            Err(why) => {
                tracing::debug!(%why, "deferring deletion");
                None
            }
        }
    }

    async fn advance_watermark(&self, reached: LogPoint) -> Result<Pinned, BoxError> {
        self.log.archive(reached.index).await?;
        let store = self.store.pinned().await?;
        (self.confirm)(reached.index).await?;
        store.note_reached(reached).await?;
        Ok(store)
    }
}
