//! The objects in a destination, and the deletion of those that its backup no longer needs.

use super::journal::Entry;
use anyhow::Result;
use headwater_node_archive::parts;
use headwater_node_metadata::{ObjectKey, State};
use headwater_node_store::{Pinned, Store, collect, layout};
use object_store::path::Path;
use std::collections::BTreeSet;

/// A listing of a destination. An omission only causes a redundant copy or leaves garbage.
pub(crate) struct Inventory {
    pub objects: BTreeSet<ObjectKey>,
    states: Vec<Path>,
}

impl Inventory {
    pub(crate) async fn list(store: &Store) -> Result<Inventory> {
        let mut listing = store.listing(layout::all_data(), None);
        let mut objects = BTreeSet::new();
        while let Some(page) = listing.next_page().await? {
            objects.extend(page.iter().filter_map(layout::parse_data));
        }
        Ok(Inventory { objects, states: store.list_objects(&layout::backup_states()).await? })
    }

    /// Deletes the temporary files that killed runs left in a directory.
    pub(crate) async fn delete_unfinished(&self, store: &Store) {
        for session in BTreeSet::from_iter(self.objects.iter().map(|key| key.session)) {
            collect::delete_unfinished(store, session).await;
        }
    }

    /// Deletes the listed objects that neither `state` nor `entry` references. The caller must have
    /// written `entry` after the listing. Returns the number of data objects deleted.
    pub(crate) async fn prune(self, store: &Pinned, state: &State, entry: &Entry) -> Result<u64> {
        let current = entry.manifest.map(|manifest| layout::backup_state(manifest.run));
        let mut paths =
            Vec::from_iter(self.objects.into_iter().filter(|key| !state.refers_to(*key)).map(layout::data));
        let objects = paths.len() as u64;
        paths.extend(self.states.into_iter().filter(|path| Some(parts::snapshot_of(path)) != current));
        store.delete_objects(&paths).await?;
        Ok(objects)
    }
}
