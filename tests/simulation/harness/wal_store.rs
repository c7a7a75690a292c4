//! Separate WAL stores, which fail independently of the cluster's store.

use super::remote_store::RemoteStore;
use super::store_copy::{StoreLocation, copy_files};
use super::{Cluster, Wal};
use headwater_node_env::Env;
use headwater_node_store::testing::Faults;
use headwater_node_store::{Store, StoreError, StoreOpener};
use object_store::memory::InMemory;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// A WAL store.
#[derive(Clone)]
pub struct WalStore {
    pub objects: Arc<InMemory>,
    /// Faults that affect every node.
    pub faults: Faults,
    /// The directory of its file WALs.
    root: PathBuf,
    wal: Wal,
}

impl WalStore {
    /// For a node that has it as `--store`.
    pub fn location(&self) -> StoreLocation {
        StoreLocation::new(self.objects.clone(), self.root.clone())
    }
}

/// The WAL stores of a cluster.
#[derive(Default)]
pub struct WalStores {
    by_url: Arc<Mutex<BTreeMap<String, WalStore>>>,
    node_faults: Mutex<BTreeMap<u64, Faults>>,
}

impl Cluster {
    /// Puts an empty store at `url`. Handles that are already open keep the previous one.
    pub fn add_wal_store(&self, url: &str, wal: Wal) -> WalStore {
        let StoreLocation { objects, root, .. } = self.empty_store();
        self.put_wal_store(url, WalStore { objects, faults: Faults::default(), root, wal })
    }

    /// Puts a copy of the store at `from` at `to`.
    pub fn copy_wal_store(&self, from: &str, to: &str) -> WalStore {
        let original = self.wal_stores.by_url.lock().unwrap()[from].clone();
        let (objects, root) = (Arc::new(original.objects.fork()), self.empty_store().root);
        copy_files(&*self.world.env("operator").disk, &original.root, &root);
        self.put_wal_store(to, WalStore { objects, faults: Faults::default(), root, wal: original.wal })
    }

    fn put_wal_store(&self, url: &str, store: WalStore) -> WalStore {
        self.wal_stores.by_url.lock().unwrap().insert(url.to_owned(), store.clone());
        store
    }

    /// Makes `url` impossible to open. Handles that are already open keep working.
    pub fn remove_wal_store(&self, url: &str) {
        self.wal_stores.by_url.lock().unwrap().remove(url);
    }

    /// Faults that affect one node's requests to any WAL store.
    pub fn wal_faults_of(&self, node: u64) -> Faults {
        self.wal_stores.node_faults.lock().unwrap().entry(node).or_default().clone()
    }

    /// Connects a process to WAL stores, over connections like `remote`.
    pub(super) fn opener(&self, node: u64, env: &Env, remote: RemoteStore) -> StoreOpener {
        let (stores, faults, env) = (self.wal_stores.by_url.clone(), self.wal_faults_of(node), env.clone());
        let remote = RemoteStore { base_latency: self.wal_store_latency, ..remote };
        let database = self.database.clone();
        Arc::new(move |url: &str| -> Result<Store, StoreError> {
            if let Some(database) = &database {
                return Ok(database.open(remote.clone(), &env));
            }

            let found = stores.lock().unwrap().get(url).cloned();
            let unknown = || StoreError::Url { url: url.to_owned(), reason: "unknown host".to_owned() };
            let WalStore { objects, faults: shared, root, wal } = found.ok_or_else(unknown)?;
            let inner = faults.wrap(shared.wrap(objects));
            Ok(wal.open(Arc::new(RemoteStore { inner, ..remote.clone() }), &root, &env))
        })
    }
}
