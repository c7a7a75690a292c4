//! What a database offers beyond an object store. PostgreSQL implements it, and so does the simulation.
//!
//! A failover can replace the server with a replica that lacks its last commits. A write or a delete that was decided
//! on one server's contents must not run on another's, so it goes through a [`Pinned`](crate::Pinned) store. See
//! `docs/design/storage.md`.

use crate::backend::Backend;
use crate::error::failure::{FailureKind, Reason};
use crate::metrics::stats::Method;
use crate::request::hedge::{Hedged, ResendIf};
use crate::request::request_timeout;
use crate::{Store, StoreError};
use async_trait::async_trait;
use headwater_node_env::count;
use object_store::path::Path;
use object_store::{Error, ObjectStore, Result};
use std::sync::Arc;

/// One run of a server process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Server {
    /// When it started, in Unix microseconds.
    pub started: i64,
    /// The identifier that a primary shares with its standbys, and the timeline, which each promotion raises.
    pub timeline: Option<(i64, u32)>,
}

/// The other roles that have privileges on a store's table. The names are quoted for SQL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sharing {
    /// The table, with its schema.
    pub table: String,
    /// The roles, or `PUBLIC`.
    pub roles: Vec<String>,
}

/// A process's connections to a table, whose server can be replaced at any time.
#[async_trait]
pub trait Database: Send + Sync {
    /// The rows as objects. With a `pin`, a write or a delete that reaches another server has no effect there, and
    /// fails with [`server_changed`].
    fn objects(&self, pin: Option<Server>) -> Arc<dyn ObjectStore>;

    /// The server that runs statements now.
    async fn server(&self) -> Result<Server>;

    /// The last server that this process has reached.
    fn known_server(&self) -> Option<Server>;

    /// Those of the keys that have no row.
    async fn missing(&self, keys: &[Path]) -> Result<Vec<Path>>;

    /// Waits until an existing object has reached the synchronous standbys. A commit whose wait for them was
    /// interrupted is visible before that.
    async fn flush(&self, _path: &Path) -> Result<()> {
        Ok(())
    }

    /// Who else has access to the table, if anybody.
    async fn sharing(&self) -> Result<Option<Sharing>> {
        Ok(None)
    }

    /// Makes later requests use new connections.
    fn reconnect(&self) {}

    /// Whether the server has rejected the credentials of the last connection.
    fn is_login_rejected(&self) -> bool {
        false
    }

    /// What the server has recently warned of or refused.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

/// The error of a write or a delete that has reached another server than its pin.
pub fn server_changed() -> Error {
    let message = "the database was restarted or has failed over during the operation";
    let reason = Reason { remedy: Some("try again"), ..Reason::new(FailureKind::ServerChanged, message) };
    Error::Generic { store: "database", source: reason.into() }
}

impl Store {
    /// The server that a database runs on now. `None` for other stores.
    pub(crate) async fn database_server(&self) -> Result<Option<Server>, StoreError> {
        self.ask_database("identify its server", |database| async move { database.server().await }).await
    }

    /// Those of the objects that a database lacks, in one request. Other stores are not asked.
    pub async fn missing_in_database(&self, keys: &[Path]) -> Result<Vec<Path>, StoreError> {
        let select = |database: Arc<dyn Database>| {
            count(&self.counters().gets);
            let keys = keys.to_vec();
            async move { database.missing(&keys).await }
        };
        Ok(self.ask_database("look for objects", select).await?.unwrap_or_default())
    }

    /// Runs a short query with the retries of a read. Returns `None` if the store is no database.
    async fn ask_database<T, F>(
        &self,
        what: &str,
        query: impl Fn(Arc<dyn Database>) -> F,
    ) -> Result<Option<T>, StoreError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let Backend::Database(database) = self.backend() else { return Ok(None) };
        let attempt = || async {
            let mut hedged = Hedged::new(self, Method::Get, 0, ResendIf::Stalled);
            let response = hedged.run(|| query(database.clone()), || None);
            match self.env().timeout(request_timeout(0), Box::pin(response)).await {
                Some(response) => response.map_err(|error| self.classify_foreground(Method::Get, error)),
                None => Err(self.timed_out(Method::Get, || "request timed out".to_owned())),
            }
        };
        self.retry(attempt).await.map_err(|reason| reason.failed(what))
    }
}
