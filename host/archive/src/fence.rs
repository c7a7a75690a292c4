//! Ends an archive, so that its cluster can neither acknowledge a change nor delete an object.
//!
//! The seal provides safety. The marker makes surviving nodes exit, which also keeps a busy writer from
//! outrunning the seal.

use crate::objects::LOG;
use crate::pinned::{PinnedArchive, Written};
use crate::segment::Segment;
use crate::{Archive, ArchiveError};
use bytes::Bytes;
use headwater_node_metadata::State;
use headwater_node_store::StoreError;
use object_store::path::Path;
use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) const MARKER: &str = "superseded";
/// Compared on read, so that a proxy's error page cannot stop a cluster.
const MARKER_TEXT: &[u8] = b"headwater restore has replaced this cluster.\n";
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl PinnedArchive {
    /// Tells the cluster's nodes to exit. Idempotent.
    pub async fn supersede(&self) -> Result<(), StoreError> {
        self.store.create_object(&self.path(MARKER), Bytes::from_static(MARKER_TEXT)).await.map(drop)
    }

    /// Seals the archive of a superseded cluster, and returns its final state. An `earlier` state from this archive
    /// saves reading it all again. Idempotent.
    pub async fn seal(&self, mut earlier: Option<State>) -> Result<State, ArchiveError> {
        loop {
            let mut head =
                self.find_head(0).await?.ok_or_else(|| ArchiveError::Absent(self.prefix.clone()))?;
            while !head.is_seal {
                let seal = Segment { is_seal: true, ..Segment::empty(head.last) };
                let (Written::Stored(next) | Written::Taken(next, _)) =
                    self.write_segment(head.number + 1, &seal).await?;
                head = next;
            }
            self.store.sync_object(&self.key(LOG, head.number)).await?;
            // If this process was paused, the seal may have taken a pruned number.
            let loaded = match earlier.take() {
                Some(state) => self.catch_up(state).await?,
                None => self.load().await?,
            };
            if loaded.sealed {
                return Ok(loaded.state);
            }
            self.store.env().clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Deletes an archive that a later generation has replaced, except for its fences.
    pub async fn clear_replaced(&self) -> Result<(), ArchiveError> {
        let seal = self.find_head(0).await?.filter(|head| head.is_seal);
        let seal = seal.ok_or_else(|| ArchiveError::damaged(&self.prefix, "its seal is not listed"))?;
        let mut fences = self.kept_keys().await?;
        fences.extend([self.path(MARKER), self.key(LOG, seal.number)]);
        self.clear_except(&fences).await
    }

    /// Deletes an archive that can no longer become a generation.
    pub async fn clear_unused(&self) -> Result<(), ArchiveError> {
        self.clear_except(&BTreeSet::new()).await
    }

    async fn clear_except(&self, fences: &BTreeSet<Path>) -> Result<(), ArchiveError> {
        let mut keys = self.store.list_objects(&self.prefix).await?;
        keys.retain(|key| !fences.contains(key));
        Ok(self.store.delete_objects(&keys).await?)
    }
}

impl Archive {
    /// Whether a restore has started to replace this archive's cluster.
    pub async fn is_superseded(&self) -> Result<bool, StoreError> {
        Ok(self.store.read_object(&self.path(MARKER)).await?.is_some_and(|text| text == MARKER_TEXT))
    }

    /// Whether anything is at the marker's key, even if it is corrupt.
    pub(crate) async fn may_be_superseded(&self) -> Result<bool, StoreError> {
        Ok(self.store.read_object(&self.path(MARKER)).await?.is_some())
    }

    /// Like [`Archive::is_superseded`] in one attempt, and fails if it is.
    pub(crate) async fn poll_superseded(&self) -> Result<(), ArchiveError> {
        match self.store.poll_object(&self.path(MARKER)).await? {
            Some(text) if text == MARKER_TEXT => Err(ArchiveError::Superseded),
            _ => Ok(()),
        }
    }
}
