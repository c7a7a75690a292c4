//! Generations of a store. Each restore starts a new one, with its own Raft cluster id.
//!
//! Peer addresses and GC watermarks belong to one generation, so that surviving nodes of an earlier one cannot
//! mislead the restored cluster.

use crate::store::parse_cluster;
use crate::{Store, StoreError, layout};
use object_store::path::Path;

/// One generation of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation {
    /// The number of restores so far.
    pub number: u64,
    /// The Raft cluster id. In generation 0 it is the store's cluster id.
    pub cluster: u128,
}

impl Store {
    /// Finds the latest generation that an object names. Returns `None` if the store has no cluster id.
    pub async fn generation(&self) -> Result<Option<Generation>, StoreError> {
        let Some(cluster) = self.cluster_id().await? else { return Ok(None) };
        let mut latest = Generation { number: 0, cluster };
        // The listing saves requests, and leads past a lost object. It may be stale.
        let keys = self.list(layout::generations()).await?;
        if let Some(last) = keys.iter().filter_map(layout::parse_generation).max() {
            latest = self.generation_at(last).await?.unwrap_or(latest);
        }
        while let Some(next) = self.generation_at(latest.number + 1).await? {
            latest = next;
        }
        Ok(Some(latest))
    }

    /// The generation with this number, if it has started.
    pub async fn generation_at(&self, number: u64) -> Result<Option<Generation>, StoreError> {
        let path = layout::generation(number);
        let Some(text) = self.read_object(&path).await? else { return Ok(None) };
        Ok(Some(Generation { number, cluster: parse_cluster(&path, &text)? }))
    }

    /// Starts a generation. Fails with [`StoreError::ForeignCluster`] if another cluster has its number.
    pub async fn claim_generation(&self, generation: Generation) -> Result<(), StoreError> {
        let Generation { number, cluster } = generation;
        if number == 0 {
            return self.claim_cluster(cluster).await;
        }
        let path = layout::generation(number);
        match self.create_object(&path, format!("{cluster:032x}\n").into()).await? {
            Some(text) => {
                Err(StoreError::ForeignCluster { found: parse_cluster(&path, &text)?, wanted: cluster })
            }
            None => Ok(()),
        }
    }

    /// A handle that uses the peer addresses and GC watermarks of `cluster`'s generation. The store's cluster
    /// id must have been read.
    pub fn scoped_to(&self, cluster: u128) -> Store {
        let is_restored = self.pinned_cluster().is_some_and(|first| first != cluster);
        self.with_scope(if is_restored { layout::archive(cluster) } else { Path::default() })
    }

    /// The key of `path` in this handle's generation.
    pub(crate) fn scoped(&self, path: Path) -> Path {
        self.scope().parts().chain(path.parts()).collect()
    }

    /// The inverse of [`Store::scoped`].
    pub(crate) fn unscoped(&self, path: &Path) -> Option<Path> {
        Some(path.prefix_match(self.scope())?.collect())
    }
}
