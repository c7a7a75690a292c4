//! The handle that deletes and archive writes require.
//!
//! A failover can replace a database server with a replica that lacks its last commits, and that replica may still need
//! what the old server could spare. See `docs/design/storage.md`.

use crate::{Database, Server, Store, StoreError, Stores};
use std::ops::Deref;

/// A store whose writes and deletes fail on any other database server than one. So what is read after it was pinned
/// still holds where they take effect. Other kinds of store need no pin, and behave as before.
///
/// A plain [`Store`] cannot delete:
///
/// ```compile_fail,E0599
/// async fn delete(store: &headwater_node_store::Store) {
///     store.delete_objects(&[]).await.unwrap();
/// }
/// ```
#[derive(Clone)]
pub struct Pinned {
    store: Store,
    server: Option<Server>,
}

impl Deref for Pinned {
    type Target = Store;

    fn deref(&self) -> &Store {
        &self.store
    }
}

impl Pinned {
    /// The database server, if there is one.
    pub fn server(&self) -> Option<Server> {
        self.server
    }

    /// Like [`Store::scoped_to`], on the same server.
    pub fn scoped_to(&self, cluster: u128) -> Pinned {
        Pinned { store: self.store.scoped_to(cluster), server: self.server }
    }
}

impl Store {
    /// Pins the store to its current database server.
    pub async fn pinned(&self) -> Result<Pinned, StoreError> {
        Ok(self.pinned_to(self.database_server().await?))
    }

    /// Like [`Store::pinned`], but saves a request. If the server has just changed, the first write fails.
    pub async fn pinned_to_known_server(&self) -> Result<Pinned, StoreError> {
        match self.backend().database().and_then(Database::known_server) {
            Some(server) => Ok(self.pinned_to(Some(server))),
            None => self.pinned().await,
        }
    }

    /// Deletes on any server. Only for objects that no state of the store needs, such as probes, and for a separate WAL
    /// store, whose contents do not decide what is deleted from it.
    pub fn on_any_server(&self) -> Pinned {
        Pinned { store: self.clone(), server: None }
    }

    fn pinned_to(&self, server: Option<Server>) -> Pinned {
        // Planted bug: see tests/simulation/workloads/planted.rs.
        headwater_node_env::fail_point_blocking!("bug.skip_pin", {
            return self.on_any_server();
        });
        match self.backend().database() {
            Some(database) => Pinned { store: self.with_objects(database.objects(server)), server },
            None => self.on_any_server(),
        }
    }
}

impl Stores {
    /// The handle through which this process deletes from its own WAL, given that of the main store.
    pub fn pinned_wal(&self, main: Pinned) -> Pinned {
        self.separate().map_or(main, |(_, store)| store.on_any_server())
    }
}
