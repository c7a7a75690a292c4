//! The stores of a process: the main one, its own WAL store, and those that hold the WALs of other sessions.
//!
//! A WAL store keeps its own random id where a main store keeps the cluster id. Every check of that id, such as
//! before a loss is confirmed, therefore also tells two WAL stores of one cluster apart.

use crate::error::failure::{FailureKind, Reason};
use crate::store::parse_cluster;
use crate::{Pinned, Store, StoreError, layout};
use headwater_node_env::BoxFuture;
use headwater_node_metadata::WalStore;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

/// A store that was switched off may not respond at all.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

const WAL_PREFIX: &str = "HEADWATER_WAL_";

/// Opens a WAL store by its URL.
pub type StoreOpener = Arc<dyn Fn(&str) -> Result<Store, StoreError> + Send + Sync>;

/// The cluster's store, and the separate WAL store of this process if it has one. Cheap to clone.
#[derive(Clone)]
pub struct Stores {
    /// Holds the data objects and the archive, and the WALs of sessions without a WAL store.
    pub main: Store,
    separate: Option<(WalStore, Store)>,
    opener: Option<StoreOpener>,
}

impl From<Store> for Stores {
    fn from(main: Store) -> Stores {
        Stores { main, separate: None, opener: None }
    }
}

/// The variables of a WAL store. `HEADWATER_WAL_NAME` replaces `NAME`. One for a bucket replaces all of its
/// provider's, so that the main store's endpoint or session token cannot mix with the WAL store's keys.
fn wal_variables(all: impl Iterator<Item = (String, String)>) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::from_iter(all);
    let own = variables.iter().filter_map(|(name, value)| Some((name.strip_prefix(WAL_PREFIX)?, value)));
    let own = Vec::from_iter(own.map(|(name, value)| (name.to_owned(), value.clone())));
    for provider in ["AWS_", "AZURE_", "GOOGLE_"] {
        if own.iter().any(|(name, _)| name.starts_with(provider)) {
            variables.retain(|name, _| !name.to_ascii_uppercase().starts_with(provider));
        }
    }
    variables.extend(own);
    variables
}

fn invalid(url: &str, reason: impl Into<String>) -> StoreError {
    StoreError::Url { url: url.to_owned(), reason: reason.into() }
}

impl Stores {
    /// Replaces [`Store::open`] for WAL stores.
    pub fn with_opener(self, opener: StoreOpener) -> Stores {
        Stores { opener: Some(opener), ..self }
    }

    /// These stores with a pinned handle to the main one.
    pub fn with_main(&self, main: &Pinned) -> Stores {
        Stores { main: Store::clone(main), ..self.clone() }
    }

    /// The separate WAL store of this process, and its location.
    pub fn separate(&self) -> Option<(&WalStore, &Store)> {
        self.separate.as_ref().map(|(location, store)| (location, store))
    }

    /// The store to which this process writes its WAL.
    pub fn wal(&self) -> &Store {
        self.separate().map_or(&self.main, |(_, store)| store)
    }

    /// The separate WAL store, if there is one, and the main store.
    pub fn all(&self) -> impl Iterator<Item = &Store> {
        self.separate.iter().map(|(_, store)| store).chain([&self.main])
    }

    /// Opens a store for WALs. Sends no request.
    pub fn open_wal_store(&self, url: &str) -> Result<Store, StoreError> {
        let store = match &self.opener {
            Some(open) => open(url)?,
            None => Store::open_with(url, self.main.env().clone(), wal_variables(crate::store::variables()))?,
        };
        Ok(store.with_memory(self.main.memory()).for_wals_only())
    }

    /// Makes `store`, which was opened from `url`, a WAL store of the cluster unless it already is. Returns these
    /// stores with that one as the separate store.
    pub async fn claim_wal_store(&self, url: &str, store: &Store) -> Result<Stores, StoreError> {
        let cluster =
            self.main.cluster_id().await?.ok_or_else(|| invalid(url, "--store holds no cluster"))?;

        // The owner is written before the id, so it is read after it.
        let id = store.cluster_id().await?;
        let path = layout::wal_store_owner();
        let owner = match store.read_object(&path).await? {
            Some(text) => Some(text),
            None if id.is_some() => {
                let reason = "it is the --store of a cluster; choose an empty directory, prefix or table";
                return Err(invalid(url, reason));
            }
            None if store.read_object(&layout::backup_entry(0)).await?.is_some() => {
                return Err(invalid(url, "it holds a backup; choose an empty directory, prefix or table"));
            }
            None => store.create_object(&path, format!("{cluster:032x}\n").into()).await?,
        };

        let owner = owner.map_or(Ok(cluster), |text| parse_cluster(&path, &text))?;
        if owner != cluster {
            let reason = format!(
                "it is a WAL store of cluster {owner:032x}, but --store belongs to cluster {cluster:032x}; \
                 give each cluster its own directory, prefix or table"
            );
            return Err(invalid(url, reason));
        }

        let id = match id {
            Some(id) => id,
            None => store.create_id().await?,
        };
        Ok(self.owning(url, id, store.clone()))
    }

    /// These stores, with the existing WAL store at `url` as the separate one. Writes nothing.
    pub async fn with_wal_store(&self, url: &str) -> Result<Stores, StoreError> {
        let store = self.open_existing(url)?;
        match store.existing_id(url).await? {
            Some(id) if store.is_wal_store().await? => Ok(self.owning(url, id, store)),
            _ => Err(invalid(url, "it is not a WAL store")),
        }
    }

    fn owning(&self, url: &str, id: u128, store: Store) -> Stores {
        Stores { separate: Some((WalStore { id, url: url.to_owned() }, store)), ..self.clone() }
    }

    /// Like [`Stores::find_wal_to_read`], for sealing or deleting. Fails if the main store may be a copy of the one
    /// that the WAL belongs to. For its own WAL store, a node checks that when it starts.
    pub fn find_wal<'a>(
        &'a self,
        location: Option<&'a WalStore>,
    ) -> BoxFuture<'a, Result<Store, StoreError>> {
        Box::pin(async move {
            let store = self.find_wal_to_read(location).await?;
            if let Some(location) = location
                && self.separate().is_none_or(|(own, _)| own.id != location.id)
            {
                store.pairing(&self.main, &location.url).await?.check()?;
            }
            Ok(store)
        })
    }

    /// The store that holds a session's WAL, given its location in the metadata. Another store than this
    /// process's own is opened with this process's credentials, and must have the recorded id.
    pub fn find_wal_to_read<'a>(
        &'a self,
        location: Option<&'a WalStore>,
    ) -> BoxFuture<'a, Result<Store, StoreError>> {
        Box::pin(async move {
            let Some(location) = location else { return Ok(self.main.clone()) };
            if let Some((_, store)) = self.separate().filter(|(own, _)| own.id == location.id) {
                return Ok(store.clone());
            }
            let opened = self.main.env().timeout(RESOLVE_TIMEOUT, self.open_recorded(location)).await;
            opened.unwrap_or_else(|| Err(cannot_open(&location.url, "request timed out")))
        })
    }

    async fn open_recorded(&self, WalStore { id, url }: &WalStore) -> Result<Store, StoreError> {
        let store = self.open_existing(url).map_err(|error| cannot_open(url, error.to_string()))?;
        match store.existing_id(url).await? {
            Some(found) if found == *id => Ok(store),
            Some(_) => Err(cannot_open(url, "another store has taken its address")),
            None => Err(cannot_open(url, "it is empty")),
        }
    }

    /// Unlike [`Store::open`], does not create a missing directory.
    fn open_existing(&self, url: &str) -> Result<Store, StoreError> {
        let parsed = Url::parse(url).ok().filter(|url| url.scheme() == "file");
        if let Some(directory) = parsed.and_then(|url| url.to_file_path().ok()) {
            self.main.env().disk.open_folder(&directory).map_err(|error| invalid(url, error.to_string()))?;
        }
        self.open_wal_store(url)
    }
}

impl Store {
    /// Gives a WAL store its id, or returns the one that another node gave it first.
    async fn create_id(&self) -> Result<u128, StoreError> {
        let mut id = self.env().entropy.u128();
        loop {
            match self.claim_cluster(id).await {
                Err(StoreError::ForeignCluster { found, .. }) if found != id => id = found,
                claimed => return claimed.map(|()| id),
            }
        }
    }

    /// The id of the WAL store at `url`, which must already exist.
    async fn existing_id(&self, url: &str) -> Result<Option<u128>, StoreError> {
        let failed = |mut reason: Reason| {
            // A new database would not have its WALs.
            if reason.cause == FailureKind::MissingDatabase {
                reason.remedy = None;
            }
            cannot_open(url, reason)
        };
        self.read_cluster_id(failed).await.map_err(|error| match error {
            StoreError::Failed { .. } => error,
            other => cannot_open(url, other.to_string()),
        })
    }
}

fn cannot_open(url: &str, reason: impl Into<Reason>) -> StoreError {
    reason.into().failed(format!("open the WAL store {url}"))
}

#[cfg(test)]
#[path = "set_test.rs"]
mod tests;
