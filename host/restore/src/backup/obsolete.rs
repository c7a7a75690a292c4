//! The data objects that only earlier states reference. With this list, a run prunes without reading any state.
//!
//! An object that is not in the list counts as referenced by the latest state. So a lost list only delays deletion.

use super::run::taken;
use anyhow::{Result, ensure};
use headwater_node_metadata::{Epoch, NodeId, ObjectKey, Session, sha256};
use headwater_node_store::{Store, layout};
use std::collections::BTreeMap;

/// For each object, the last run whose state may reference it.
#[derive(Default)]
pub(super) struct Obsolete(pub BTreeMap<ObjectKey, u64>);

/// A node, an epoch, the first and last number of consecutive objects, and their last run. A list is stored as a
/// SHA-256 digest and a JSON array of these.
type Range = (NodeId, Epoch, u64, u64, u64);

impl Obsolete {
    /// Reads the list that a run wrote.
    pub(super) async fn read(store: &Store, run: u64) -> Result<Obsolete> {
        let bytes = store.read_large_object(&layout::backup_obsolete(run)).await?;
        Ok(bytes.and_then(|bytes| Obsolete::decode(&bytes)).unwrap_or_default())
    }

    /// Stores the list of a run, unless it is empty.
    pub(super) async fn write(&self, store: &Store, run: u64) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let path = layout::backup_obsolete(run);
        ensure!(store.create_object(&path, self.encode()?.into()).await?.is_none(), taken(&path));
        Ok(())
    }

    /// The list of the run after `previous_run`, whose state does not reference `objects`.
    pub(super) fn after_run(&self, objects: impl Iterator<Item = ObjectKey>, previous_run: u64) -> Obsolete {
        Obsolete(objects.map(|key| (key, self.0.get(&key).copied().unwrap_or(previous_run))).collect())
    }

    /// The objects that no state from the run `oldest` on references.
    pub(super) fn expired(&self, oldest: u64) -> impl Iterator<Item = ObjectKey> {
        self.0.iter().filter(move |(_, run)| **run < oldest).map(|(key, _)| *key)
    }

    fn encode(&self) -> Result<Vec<u8>> {
        let objects = Vec::from_iter(&self.0);
        let chunks = objects.chunk_by(|(key, run), (next, next_run)| {
            key.session == next.session && key.number + 1 == next.number && run == next_run
        });

        let mut ranges: Vec<Range> = Vec::new();
        for chunk in chunks {
            let (first, run) = chunk[0];
            let (last, _) = chunk[chunk.len() - 1];
            ranges.push((first.session.node, first.session.epoch, first.number, last.number, *run));
        }

        let json = serde_json::to_vec(&ranges)?;
        Ok([&sha256(&json).0[..], &json].concat())
    }

    fn decode(bytes: &[u8]) -> Option<Obsolete> {
        let (digest, json) = bytes.split_first_chunk::<32>()?;
        if sha256(json).0 != *digest {
            return None;
        }

        let mut objects = BTreeMap::new();
        for (node, epoch, first, last, run) in serde_json::from_slice::<Vec<Range>>(json).ok()? {
            let session = Session { node, epoch };
            objects.extend((first..=last).map(|number| (ObjectKey { session, number }, run)));
        }
        Some(Obsolete(objects))
    }
}
