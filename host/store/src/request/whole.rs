//! Whole-object requests with bounded retries, for crates that own a prefix of the store.

use crate::error::failure::{Failure, Reason};
use crate::metrics::stats::Method;
use crate::request::create::Created;
use crate::{Pinned, Store, StoreError};
use bytes::Bytes;
use headwater_node_env::add;
use object_store::path::Path;
use object_store::{PutMode, PutOptions};
use std::time::Duration;

/// Size assumed for the read timeout of a large object.
const LARGE_OBJECT_BYTES: usize = 256 << 20;
const POLL_TIMEOUT: Duration = Duration::from_secs(4);
/// Objects deleted in one request.
const DELETE_BATCH: usize = 500;

fn failed(verb: &str, path: &Path, reason: Reason) -> StoreError {
    reason.failed(format!("{verb} {path}"))
}

impl Store {
    /// Reads an object. Returns `None` if it does not exist.
    pub async fn read_object(&self, path: &Path) -> Result<Option<Bytes>, StoreError> {
        self.retry(|| self.get_once(path, None)).await.map_err(|reason| failed("read", path, reason))
    }

    /// Reads a small object in one attempt, so that polling adds no retries to a store outage.
    pub async fn poll_object(&self, path: &Path) -> Result<Option<Bytes>, StoreError> {
        let started = self.now();
        match self.env().timeout(POLL_TIMEOUT, self.get_once(path, None)).await {
            Some(Ok(bytes)) => Ok(Some(bytes)),
            Some(Err(Failure::NotFound)) => Ok(None),
            Some(Err(Failure::Transient(reason) | Failure::Permanent(reason))) => {
                Err(failed("read", path, reason))
            }
            None => {
                self.record_timeout(Method::Get, started);
                Err(failed("read", path, "request timed out".into()))
            }
        }
    }

    /// Like [`Store::read_object`], with a timeout of several minutes.
    pub async fn read_large_object(&self, path: &Path) -> Result<Option<Bytes>, StoreError> {
        let read = self.retry(|| self.get_with(path, None, LARGE_OBJECT_BYTES)).await;
        read.map_err(|reason| failed("read", path, reason))
    }

    /// Creates an object if it is absent. Returns the existing contents if they differ from `contents`.
    pub async fn create_object(&self, path: &Path, contents: Bytes) -> Result<Option<Bytes>, StoreError> {
        self.try_create(path, contents).await.map_err(|reason| failed("create", path, reason))
    }

    pub(crate) async fn try_create(&self, path: &Path, contents: Bytes) -> Result<Option<Bytes>, Reason> {
        let parts = [contents];
        match self.retry(|| self.create_hedged(path, &parts)).await? {
            Some(Created::Stored) => Ok(None),
            Some(Created::Taken(found)) => Ok(Some(found)),
            None => Err("bucket or directory not found".into()),
        }
    }

    /// Writes a small object whether or not it exists. One attempt, like [`Store::poll_object`].
    pub async fn overwrite_object(&self, path: &Path, contents: Bytes) -> Result<(), StoreError> {
        match self.overwrite_once(path, contents, POLL_TIMEOUT).await {
            Ok(()) => Ok(()),
            Err(Failure::NotFound) => Err(failed("write", path, "bucket or directory not found".into())),
            Err(Failure::Transient(reason) | Failure::Permanent(reason)) => {
                Err(failed("write", path, reason))
            }
        }
    }

    pub(crate) async fn overwrite_once(
        &self,
        path: &Path,
        contents: Bytes,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let bytes = contents.len();
        let options = PutOptions { mode: PutMode::Overwrite, ..PutOptions::default() };
        self.wait_for_throttle(Method::Put).await;
        add(&self.counters().puts, 1);
        let started = self.now();
        let response =
            self.env().timeout(timeout, self.objects().put_opts(path, contents.into(), options)).await;
        self.record_response(Method::Put, started, bytes, response.as_ref());
        match response {
            Some(Ok(_)) => Ok(()),
            Some(Err(error)) => Err(Failure::Transient(self.diagnose(&error))),
            None => Err(Failure::Transient("request timed out".into())),
        }
    }

    /// Makes another process's object durable. In a directory or a database, it can be visible earlier.
    pub async fn sync_object(&self, path: &Path) -> Result<(), StoreError> {
        self.retry(|| self.flush(path)).await.map(drop).map_err(|reason| failed("sync", path, reason))
    }

    /// Lists a prefix with few keys, in order. The result may be stale.
    pub async fn list_objects(&self, prefix: &Path) -> Result<Vec<Path>, StoreError> {
        self.list(prefix.clone()).await
    }
}

impl Pinned {
    /// Deletes objects. Missing ones are not an error. Fails while all reads and writes do.
    pub async fn delete_objects(&self, paths: &[Path]) -> Result<(), StoreError> {
        for batch in paths.chunks(DELETE_BATCH) {
            if let Err(Failure::Transient(reason) | Failure::Permanent(reason)) =
                self.delete_many(batch.to_vec()).await
            {
                return Err(failed("delete", &batch[0], reason));
            }
        }
        Ok(())
    }
}
