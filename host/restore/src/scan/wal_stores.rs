//! Opens the separate WAL stores that a state names, each once.

use super::wal::{self, PendingWal};
use anyhow::{Result, anyhow};
use headwater_node_metadata::State;
use headwater_node_store::{Store, Stores};
use std::collections::{BTreeMap, BTreeSet};

/// The ways to continue without access to a WAL store.
const REMEDIES: &str = "Set its credentials, and pass --wal-store if it has another address here. If it is lost \
                        for good, run `headwater restore --allow-missing-wals`";

/// The stores of all WALs.
pub(crate) struct WalStores {
    own: Stores,
    /// By id: the store, or why it cannot be used.
    separate: BTreeMap<u128, Result<Store, String>>,
}

impl WalStores {
    /// Opens the WAL stores that `state` needs.
    pub(crate) async fn open(own: &Stores, state: &State) -> WalStores {
        let mut stores = WalStores { own: own.clone(), separate: BTreeMap::new() };
        stores.add(state).await;
        stores
    }

    /// Opens those that are new in `state`. Sessions may know one store under several addresses.
    pub(crate) async fn add(&mut self, state: &State) {
        let new = wal::unrecovered(state).filter_map(|wal| wal.location);
        let new = Vec::from_iter(new.filter(|location| !self.separate.contains_key(&location.id)));
        let mut tried = BTreeSet::new();
        for location in &new {
            let is_open = self.separate.get(&location.id).is_some_and(Result::is_ok);
            if !is_open && tried.insert((location.id, &location.url)) {
                let opened = self.own.find_wal_to_read(Some(location)).await;
                self.separate.insert(location.id, opened.map_err(|error| error.to_string()));
            }
        }
    }

    /// The store of a WAL, or why it cannot be used.
    pub(crate) fn find(&self, wal: &PendingWal) -> Result<&Store, &str> {
        let Some(location) = &wal.location else { return Ok(&self.own.main) };
        let found = self.separate.get(&location.id).ok_or("the WAL store was not opened")?;
        found.as_ref().map_err(String::as_str)
    }

    /// Like [`WalStores::find`], with the remedies in the error.
    pub(crate) fn get(&self, wal: &PendingWal) -> Result<&Store> {
        self.find(wal).map_err(|cause| anyhow!("{cause}. {REMEDIES}"))
    }
}
