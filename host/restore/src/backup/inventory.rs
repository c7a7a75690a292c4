//! The objects in a destination, and the deletion of those that its states no longer need.

use super::journal::Entry;
use super::obsolete::Obsolete;
use anyhow::Result;
use futures_util::future::try_join3;
use headwater_node_archive::parts;
use headwater_node_metadata::{ObjectKey, State};
use headwater_node_store::{Pinned, Store, StoreError, collect, layout};
use object_store::path::Path;
use std::collections::BTreeSet;

/// A listing of a destination. An omission only causes a redundant copy or leaves garbage.
pub(super) struct Inventory {
    pub objects: BTreeSet<ObjectKey>,
    snapshots: Vec<Path>,
    obsolete_lists: Vec<Path>,
}

impl Inventory {
    pub(super) async fn list(store: &Store) -> Result<Inventory> {
        let (objects, snapshots, obsolete_lists) = try_join3(
            list_data(store),
            store.list_objects(&layout::backup_states()),
            store.list_objects(&layout::all_backup_obsolete()),
        )
        .await?;
        Ok(Inventory { objects, snapshots, obsolete_lists })
    }

    /// The listed objects that `state` does not reference.
    pub(super) fn unreferenced(&self, state: &State) -> impl Iterator<Item = ObjectKey> {
        self.objects.iter().copied().filter(|key| !state.refers_to(*key))
    }

    /// Deletes the temporary files that killed runs left in a directory. Objects that were `obsolete` before
    /// are not copied any more, so their directories need no visit.
    pub(super) async fn delete_unfinished(&self, store: &Store, obsolete: &Obsolete) {
        let recent = self.objects.iter().filter(|key| !obsolete.0.contains_key(key));
        for session in BTreeSet::from_iter(recent.map(|key| key.session)) {
            collect::delete_unfinished(store, session).await;
        }
    }

    /// Deletes `garbage`, all lists of obsolete objects, and the snapshots that `kept` does not keep. The caller must
    /// have fenced all earlier runs. Returns the number of data objects deleted.
    pub(super) async fn prune(&self, store: &Pinned, garbage: Vec<ObjectKey>, kept: &Entry) -> Result<u64> {
        let is_garbage = |path: &&Path| run_of(path).is_none_or(|run| !kept.keeps(run));

        let mut paths = Vec::from_iter(garbage.iter().copied().map(layout::data));
        paths.extend(self.snapshots.iter().filter(is_garbage).cloned());
        paths.extend(self.obsolete_lists.iter().cloned());
        store.delete_objects(&paths).await?;
        Ok(garbage.len() as u64)
    }
}

async fn list_data(store: &Store) -> Result<BTreeSet<ObjectKey>, StoreError> {
    let mut listing = store.listing(layout::all_data(), None);
    let mut objects = BTreeSet::new();
    while let Some(page) = listing.next_page().await? {
        objects.extend(page.iter().filter_map(layout::parse_data));
    }
    Ok(objects)
}

/// The run that wrote a snapshot, or a part of one.
fn run_of(path: &Path) -> Option<u64> {
    parts::snapshot_of(path).filename()?.parse().ok()
}
