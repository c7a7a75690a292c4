//! The GC watermark: a metadata log position recorded in the store.
//!
//! Garbage collection deletes objects that an older copy of a data directory would still reference. So the
//! log position is recorded before any deletion, and nodes do not serve from a shorter log
//! (`headwater_node_raft::Options::reached`). The position is encoded in the key, so no watermark is ever
//! overwritten.

use crate::{Pinned, layout};
use crate::{Store, StoreError};
use bytes::Bytes;
use headwater_node_metadata::LogPoint;
use std::collections::BTreeSet;

const TEXT: &[u8] =
    b"The metadata log had the entry (term and index) that is the name of this object. Nodes that know less \
of the log do not go on without one that knows more.\n";

/// Watermarks known to this process. Other nodes may have deleted the older ones.
pub(crate) type Watermarks = tokio::sync::Mutex<BTreeSet<LogPoint>>;

impl Store {
    /// Returns the highest GC watermark.
    pub async fn reached(&self) -> Result<Option<LogPoint>, StoreError> {
        let mut known = self.watermarks().lock().await;
        known.extend(self.list_watermarks().await?);
        Ok(known.last().copied())
    }

    async fn list_watermarks(&self) -> Result<Vec<LogPoint>, StoreError> {
        let listed = self.list(self.scoped(layout::all_reached())).await?;
        Ok(listed.iter().filter_map(|path| layout::parse_reached(&self.unscoped(path)?)).collect())
    }
}

impl Pinned {
    /// Advances the GC watermark to `point`, unless it is already higher.
    pub async fn note_reached(&self, point: LogPoint) -> Result<(), StoreError> {
        let mut known = self.watermarks().lock().await;
        if known.last() >= Some(&point) {
            return Ok(());
        }
        let key = |point| self.scoped(layout::reached(point));
        let path = key(point);
        // Rename if possible: a full disk cannot create files, and that is when GC is needed most.
        let renamed = match known.last() {
            Some(last) => self.rename(&key(*last), &path).await,
            None => false,
        };
        if !renamed {
            let text = [Bytes::from_static(TEXT)];
            let created = self.retry(|| self.create_once(&path, &text)).await;
            if let Err(reason) = created {
                // Another node may have renamed the watermark. Learn its key for the next attempt.
                known.extend(self.list_watermarks().await?);
                return Err(reason.failed(format!("write {path}")));
            }
        }
        let older = known.iter().copied().map(key).collect();
        if self.delete_many(older).await.is_ok() {
            known.clear();
        }
        known.insert(point);
        Ok(())
    }
}
