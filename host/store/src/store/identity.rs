//! Requests with which a node finds out whether it uses the right store. See `docs/design/storage.md`.

use crate::error::failure::FailureKind;
use crate::wal::folder;
use crate::{Store, StoreError, layout};
use bytes::Bytes;
use headwater_node_metadata::{ObjectKey, Session};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const DELETE_TIMEOUT: Duration = Duration::from_secs(1);

impl Store {
    /// Makes later requests to a database use new connections, which lead to its current primary.
    pub fn reconnect(&self) {
        self.backend().database().into_iter().for_each(|database| database.reconnect());
    }

    /// Whether a database has rejected the credentials of the last connection.
    pub fn is_login_rejected(&self) -> bool {
        self.backend().database().is_some_and(|database| database.is_login_rejected())
    }

    /// Creates an object that no earlier copy of the store can have, and returns its random name.
    pub async fn create_marker(&self) -> Result<u128, StoreError> {
        let marker = self.env().entropy.u128();
        let path = layout::probe(marker);
        match self.try_create(&path, Bytes::from_static(b"marker")).await {
            Ok(_) => Ok(marker),
            Err(reason) if reason.cause == FailureKind::Full => Err(StoreError::Full(reason.to_string())),
            Err(reason) => Err(reason.failed(format!("create {path}"))),
        }
    }

    /// Whether this store has a marker that any node created.
    pub async fn has_marker(&self, marker: u128) -> Result<bool, StoreError> {
        let path = layout::probe(marker);
        let mut found = self.read_object(&path).await?.is_some();
        if !found && self.is_database() {
            self.reconnect();
            found = self.read_object(&path).await?.is_some();
        }
        if !found {
            // A gateway may report every object as missing.
            self.check_cluster().await?;
        }
        Ok(found)
    }

    /// Deletes a marker. If that fails, garbage collection does it.
    pub async fn delete_marker(&self, marker: u128) {
        self.env().timeout(DELETE_TIMEOUT, self.delete_once(&layout::probe(marker))).await;
    }

    /// Whether the store works, but no longer has the id that this process first saw in it.
    pub async fn is_replaced(&self) -> Result<bool, StoreError> {
        let marker = self.create_marker().await?;
        // A gateway that reports every object as missing does not return the marker in between.
        let compare = async {
            Ok::<_, StoreError>(
                self.cluster_id().await? != self.pinned_cluster()
                    && self.read_object(&layout::probe(marker)).await?.is_some()
                    && self.cluster_id().await? != self.pinned_cluster(),
            )
        };
        let is_replaced = compare.await;
        self.delete_marker(marker).await;
        is_replaced
    }

    /// Whether [`Store::look_for_directory`] has last found the directory of a file store missing or emptied.
    pub fn is_gone(&self) -> bool {
        self.stats().is_gone.load(Relaxed)
    }

    /// Updates [`Store::is_gone`]. Sends no request to a remote store.
    pub async fn look_for_directory(&self) {
        let Some(files) = self.backend().files() else { return };
        let folders = files.folders.clone();
        let is_gone = self.env().blocking(move || folders.is_gone()).await;
        self.stats().is_gone.store(is_gone, Relaxed);
    }

    /// Whether a cluster has claimed this store for its WALs.
    pub async fn is_wal_store(&self) -> Result<bool, StoreError> {
        Ok(self.read_object(&layout::wal_store_owner()).await?.is_some())
    }

    /// Whether a data object exists. Confirming that it does not takes seconds.
    pub async fn has_data(&self, key: ObjectKey) -> Result<bool, StoreError> {
        let path = layout::data(key);
        let first_byte = || self.retry(|| self.get_once(&path, Some(0..1)));
        match self.confirm_loss(first_byte, |found| matches!(found, Ok(None))).await? {
            Ok(found) => Ok(found.is_some()),
            // If the store works, the object is there but empty or unreadable.
            Err(_) => self.check_cluster().await.map(|()| true),
        }
    }

    /// Whether the directory of a file WAL exists, sealed or not.
    pub async fn has_wal_directory(&self, session: Session) -> bool {
        !folder::is_gone(&self.env().blocking(folder::opener(self, session)).await)
    }
}
