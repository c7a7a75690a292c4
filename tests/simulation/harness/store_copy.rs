//! Stores other than the cluster's, for a node with the wrong `--store`.

use super::{Cluster, Wal};
use futures_util::TryStreamExt;
use headwater_node_env::sim::SHARED_MOUNT;
use headwater_node_env::{Disk, Env};
use headwater_node_store::{Kind, Store};
use object_store::ObjectStore;
use object_store::memory::InMemory;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The objects of a store, and the directory of its file WALs.
#[derive(Clone)]
pub struct StoreLocation {
    pub objects: Arc<InMemory>,
    pub(super) root: PathBuf,
    /// What a node takes for its location. Each copy has its own, unless a test changes that.
    pub address: String,
}

impl StoreLocation {
    pub(super) fn new(objects: Arc<InMemory>, root: PathBuf) -> StoreLocation {
        StoreLocation { objects, address: root.display().to_string(), root }
    }

    /// The keys and versions of all objects, except for probes and peer addresses.
    pub async fn contents(&self) -> Vec<(String, Option<String>)> {
        let objects: Vec<_> = self.objects.list(None).try_collect().await.unwrap();
        let keys = objects.into_iter().map(|object| (object.location.to_string(), object.e_tag));
        keys.filter(|(key, _)| !key.starts_with("probe/") && !key.starts_with("peers/")).collect()
    }
}

impl Cluster {
    /// A store that holds nothing.
    pub fn empty_store(&self) -> StoreLocation {
        let disk = self.world.env("operator").disk;
        let used = disk.list(SHARED_MOUNT.as_ref()).unwrap().len();
        let root = Path::new(SHARED_MOUNT).join(format!("store-{used}"));
        disk.create_dir_all(&root).unwrap();
        StoreLocation::new(Arc::default(), root)
    }

    /// A copy of the cluster's store at this instant.
    pub fn copy_store(&self) -> StoreLocation {
        let root = self.empty_store().root;
        copy_files(&*self.world.env("operator").disk, SHARED_MOUNT.as_ref(), &root);
        StoreLocation::new(Arc::new(self.objects.fork()), root)
    }

    /// Makes the node's future processes use another store, or the cluster's again.
    pub fn set_store(&mut self, node: u64, store: Option<&StoreLocation>) {
        self.other_stores.remove(&node);
        self.other_stores.extend(store.map(|store| (node, store.clone())));
    }

    /// Opens the cluster's store.
    pub fn store(&self, env: &Env) -> Store {
        self.open(&self.store_location(), env)
    }

    /// The cluster's store.
    pub fn store_location(&self) -> StoreLocation {
        StoreLocation::new(self.objects.clone(), SHARED_MOUNT.into())
    }

    pub(super) fn store_of(&self, node: u64, env: &Env) -> Store {
        self.other_stores.get(&node).map_or_else(|| self.store(env), |other| self.open(other, env))
    }

    fn open(&self, location: &StoreLocation, env: &Env) -> Store {
        let store = self.wal.open(self.faults.wrap(location.objects.clone()), &location.root, env);
        store.with_location(&location.address)
    }
}

impl Wal {
    pub(super) fn open(self, objects: Arc<dyn ObjectStore>, root: &Path, env: &Env) -> Store {
        match self {
            Wal::Objects => Store::from_object_store(objects, Kind::S3, env.clone()),
            Wal::Files => Store::with_file_wal(objects, root, env.clone()),
        }
    }
}

/// Copies the file WALs of one store to another.
pub(super) fn copy_files(disk: &dyn Disk, from: &Path, to: &Path) {
    copy(disk, &from.join("files"), &to.join("files"));
}

fn copy(disk: &dyn Disk, from: &Path, to: &Path) {
    if let Ok(entries) = disk.list(from) {
        disk.create_dir_all(to).unwrap();
        entries.iter().for_each(|entry| copy(disk, entry, &to.join(entry.file_name().unwrap())));
    } else if let Ok(contents) = disk.read(from) {
        disk.write_atomic(to, &contents).unwrap();
    }
}
