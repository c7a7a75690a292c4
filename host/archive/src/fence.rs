//! Ends an archive, so that its cluster can neither acknowledge a change nor delete an object.
//!
//! The seal provides safety. The marker makes surviving nodes exit, which also keeps a busy writer from
//! outrunning the seal.

use crate::objects::{LOG, Written};
use crate::segment::Segment;
use crate::{Archive, ArchiveError};
use bytes::Bytes;
use headwater_metadata::State;
use headwater_raft::Metadata;
use headwater_store::StoreError;
use object_store::path::Path;
use std::time::Duration;

const MARKER: &str = "superseded";
/// Compared on read, so that a proxy's error page cannot stop a cluster.
const MARKER_TEXT: &[u8] = b"headwater restore has replaced this cluster.\n";
const POLL_INTERVAL: Duration = Duration::from_secs(4);
/// A single node serves reads only for a few seconds after each poll.
const LEASE_POLL_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Archive {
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
                let (Written::Stored(next) | Written::Taken(next)) =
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
        self.clear_except(&[self.path(MARKER), self.key(LOG, seal.number)]).await
    }

    /// Deletes an archive that can no longer become a generation.
    pub async fn clear_unused(&self) -> Result<(), ArchiveError> {
        self.clear_except(&[]).await
    }

    async fn clear_except(&self, fences: &[Path]) -> Result<(), ArchiveError> {
        let mut keys = self.store.list_objects(&self.prefix).await?;
        keys.retain(|key| !fences.contains(key));
        Ok(self.store.delete_objects(&keys).await?)
    }

    /// Whether a restore has started to replace this archive's cluster.
    pub async fn is_superseded(&self) -> Result<bool, StoreError> {
        Ok(self.store.read_object(&self.path(MARKER)).await?.is_some_and(|text| text == MARKER_TEXT))
    }

    /// Resolves when a restore has started to replace this archive's cluster.
    pub async fn superseded(&self, metadata: &Metadata) {
        let (env, key) = (self.store.env(), self.path(MARKER));
        let (mut delay, interval) = match metadata.is_single_node() {
            true => (Duration::ZERO, LEASE_POLL_INTERVAL),
            false => (POLL_INTERVAL, POLL_INTERVAL),
        };
        loop {
            env.clock.sleep(delay).await;
            let renew_lease = metadata.begin_generation_check();
            delay = match self.store.poll_object(&key).await {
                Ok(Some(text)) if text == MARKER_TEXT => return,
                Ok(_) => {
                    renew_lease();
                    interval
                }
                Err(_) => RETRY_DELAY,
            };
        }
    }
}
