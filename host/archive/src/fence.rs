//! Ends an archive, so that its cluster can neither acknowledge a change nor delete an object.
//!
//! The seal provides safety. The marker makes surviving nodes exit, which also keeps a busy writer from
//! outrunning the seal.

use crate::objects::{LOG, Written};
use crate::segment::Segment;
use crate::{Archive, ArchiveError};
use bytes::Bytes;
use headwater_metadata::State;
use headwater_store::StoreError;
use std::time::Duration;

const MARKER: &str = "superseded";
/// Compared on read, so that a proxy's error page cannot stop a cluster.
const MARKER_TEXT: &[u8] = b"headwater restore has replaced this cluster.\n";
const POLL_INTERVAL: Duration = Duration::from_secs(4);
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Archive {
    /// Seals the archive and returns its final state. Idempotent.
    pub async fn seal(&self) -> Result<State, ArchiveError> {
        self.store.create_object(&self.path(MARKER), Bytes::from_static(MARKER_TEXT)).await?;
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
            let loaded = self.load().await?;
            if loaded.sealed {
                return Ok(loaded.state);
            }
            self.store.env().clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Whether a restore has started to replace this archive's cluster.
    pub async fn is_superseded(&self) -> Result<bool, StoreError> {
        Ok(self.store.read_object(&self.path(MARKER)).await?.is_some_and(|text| text == MARKER_TEXT))
    }

    /// Resolves when a restore has started to replace this archive's cluster.
    pub async fn superseded(&self) {
        let (env, key) = (self.store.env(), self.path(MARKER));
        let mut delay = POLL_INTERVAL;
        loop {
            env.clock.sleep(delay).await;
            delay = match self.store.poll_object(&key).await {
                Ok(Some(text)) if text == MARKER_TEXT => return,
                Ok(_) => POLL_INTERVAL,
                Err(_) => RETRY_DELAY,
            };
        }
    }
}
