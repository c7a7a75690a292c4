//! Separate WAL stores: claiming one for a cluster, and finding the one that holds a session's WAL.
//!
//! A WAL store keeps its own random id where a main store keeps the cluster id. Every check of that id, such as
//! before a loss is confirmed, therefore also tells two WAL stores of one cluster apart.

use crate::failure::{Cause, Reason};
use crate::store::parse_cluster;
use crate::{Store, StoreError, layout};
use headwater_env::BoxFuture;
use headwater_metadata::WalStore;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

/// A store that was switched off may not respond at all.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens a WAL store by its URL.
pub type StoreOpener = Arc<dyn Fn(&str) -> Result<Store, StoreError> + Send + Sync>;

/// What a handle knows about WAL stores.
#[derive(Clone, Default)]
pub(crate) struct WalStores {
    /// The WAL store that this process was given.
    own: Option<(WalStore, Store)>,
    opener: Option<StoreOpener>,
    /// The handle is itself that of a WAL store.
    pub is_separate: bool,
}

fn invalid(url: &str, reason: impl Into<String>) -> StoreError {
    StoreError::Url { url: url.to_owned(), reason: reason.into() }
}

#[doc(hidden)]
impl Store {
    /// The same store, with a replacement for [`Store::open`] for its WAL stores.
    pub fn with_opener(&self, opener: StoreOpener) -> Store {
        self.with_wal_stores(WalStores { opener: Some(opener), ..self.wal_stores().clone() })
    }

    /// Opens a store for WALs. Sends no request.
    pub fn open_wal_store(&self, url: &str) -> Result<Store, StoreError> {
        let store = match &self.wal_stores().opener {
            Some(open) => open(url)?,
            None => Store::open(url, self.env().clone())?,
        };
        let separate = WalStores { is_separate: true, ..WalStores::default() };
        Ok(store.with_memory(self.memory()).with_wal_stores(separate))
    }

    /// Makes `store`, which was opened from `url`, a WAL store of this store's cluster unless it already is.
    /// Returns this store with that one as its own WAL store.
    pub async fn claim_wal_store(&self, url: &str, store: &Store) -> Result<Store, StoreError> {
        let cluster = self.cluster_id().await?.ok_or_else(|| invalid(url, "--store holds no cluster"))?;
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

    /// The same store, with the existing WAL store at `url` as its own. Writes nothing.
    pub async fn with_wal_store(&self, url: &str) -> Result<Store, StoreError> {
        let store = self.open_existing(url)?;
        match store.existing_id(url).await? {
            Some(id) if store.is_wal_store().await? => Ok(self.owning(url, id, store)),
            _ => Err(invalid(url, "it is not a WAL store")),
        }
    }

    fn owning(&self, url: &str, id: u128, store: Store) -> Store {
        let own = Some((WalStore { id, url: url.to_owned() }, store));
        self.with_wal_stores(WalStores { own, ..self.wal_stores().clone() })
    }

    /// Whether a cluster has claimed this store for its WALs.
    pub async fn is_wal_store(&self) -> Result<bool, StoreError> {
        Ok(self.read_object(&layout::wal_store_owner()).await?.is_some())
    }

    /// The separate WAL store of this process.
    pub fn own_wal_store(&self) -> Option<(&WalStore, &Store)> {
        self.wal_stores().own.as_ref().map(|(location, store)| (location, store))
    }

    /// The store to which this process writes its WAL.
    pub fn for_wal(&self) -> &Store {
        self.own_wal_store().map_or(self, |(_, store)| store)
    }

    /// The store that holds a session's WAL, given its location in the metadata. Another store than this
    /// process's own is opened with this process's credentials, and must have the recorded id.
    pub fn wal_store<'a>(
        &'a self,
        location: Option<&'a WalStore>,
    ) -> BoxFuture<'a, Result<Store, StoreError>> {
        Box::pin(async move {
            let Some(location) = location else { return Ok(self.clone()) };
            if let Some((_, store)) = self.own_wal_store().filter(|(own, _)| own.id == location.id) {
                return Ok(store.clone());
            }
            let opened = self.env().timeout(RESOLVE_TIMEOUT, self.open_recorded(location)).await;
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

    /// The id of the WAL store at `url`, which must already exist.
    async fn existing_id(&self, url: &str) -> Result<Option<u128>, StoreError> {
        let failed = |mut reason: Reason| {
            // A new database would not have its WALs.
            if reason.cause == Cause::MissingDatabase {
                reason.remedy = None;
            }
            cannot_open(url, reason)
        };
        self.read_cluster_id(failed).await.map_err(|error| match error {
            StoreError::Failed { .. } => error,
            other => cannot_open(url, other.to_string()),
        })
    }

    /// Unlike [`Store::open`], does not create a missing directory.
    fn open_existing(&self, url: &str) -> Result<Store, StoreError> {
        let parsed = Url::parse(url).ok().filter(|url| url.scheme() == "file");
        if let Some(directory) = parsed.and_then(|url| url.to_file_path().ok()) {
            self.env().disk.open_folder(&directory).map_err(|error| invalid(url, error.to_string()))?;
        }
        self.open_wal_store(url)
    }
}

fn cannot_open(url: &str, reason: impl Into<Reason>) -> StoreError {
    reason.into().failed(format!("open the WAL store {url}"))
}

#[cfg(test)]
#[path = "wal_store_test.rs"]
mod tests;
