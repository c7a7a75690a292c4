//! Finds out whether a bucket keeps deleted objects as versions, which an erasure does not remove.

use crate::Store;
use crate::backend::Backend;
use crate::error::diagnosis::causes;
use crate::metrics::health::TestObject;
use headwater_node_env::count;
use http::HeaderMap;
use object_store::path::Path;
use object_store::{Error, GetOptions};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// The time for one request.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The time for all attempts of a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_ATTEMPTS: u32 = 4;

/// A request extension that learns whether the response was for a delete marker.
#[derive(Clone, Default)]
pub(crate) struct DeleteMarker(Arc<AtomicBool>);

impl DeleteMarker {
    pub(crate) fn observe(&self, response: &HeaderMap) {
        self.0.store(response.get("x-amz-delete-marker").is_some_and(|value| value == "true"), Relaxed);
    }
}

impl Store {
    /// Brings [`StoreCondition::keeps_versions`](crate::StoreCondition) up to date, by creating and deleting a small
    /// object. It stays as it is if all attempts fail.
    pub async fn check_versioning(&self) {
        if !matches!(self.backend(), Backend::Bucket { .. }) {
            return;
        }
        let attempts = async {
            let mut backoff = self.backoff();
            while self.try_check_versioning().await.is_none() && backoff.attempts() + 1 < CHECK_ATTEMPTS {
                backoff.wait_quietly().await;
            }
        };
        self.env().timeout(CHECK_TIMEOUT, attempts).await;
    }

    async fn try_check_versioning(&self) -> Option<()> {
        let object = TestObject::new(self);
        let created = self.env().timeout(TIMEOUT, object.create()).await?.ok()?;
        self.env().timeout(TIMEOUT, self.delete_once(object.path())).await?.ok()?;
        let path = object.into_deleted();
        self.record_versioning(path, created.version).await
    }

    /// Takes an object that has just been deleted. Returns `None` if the store fails to say what remains of it.
    pub(crate) async fn record_versioning(&self, path: Path, version: Option<String>) -> Option<()> {
        // Suspended versioning gives new objects no version, but still keeps the older ones when they are deleted.
        let keeps_versions = match version.filter(|version| !version.is_empty() && version != "null") {
            Some(version) if self.has_version(&path, version.clone()).await? => {
                *self.stats().kept_version.lock() = Some((path, version));
                true
            }
            _ => self.has_earlier_version().await? || self.has_delete_marker(&path).await?,
        };
        if !self.stats().keeps_versions.swap(keeps_versions, Relaxed) && keeps_versions {
            tracing::warn!(
                "the bucket appears to have versioning enabled or suspended, so it keeps deleted objects; add a \
                 lifecycle rule that expires noncurrent versions and delete markers (see docs/stores.md)"
            );
        }
        Some(())
    }

    async fn has_earlier_version(&self) -> Option<bool> {
        let Some((path, version)) = self.stats().kept_version.lock().clone() else { return Some(false) };
        self.has_version(&path, version).await
    }

    /// On S3, a delete leaves a marker unless the bucket has never had versioning.
    async fn has_delete_marker(&self, path: &Path) -> Option<bool> {
        count(&self.counters().gets);
        let marker = DeleteMarker::default();
        let mut options = GetOptions::new().with_head(true);
        options.extensions.insert(marker.clone());
        match self.env().timeout(TIMEOUT, self.objects().get_opts(path, options)).await? {
            Ok(_) | Err(Error::NotFound { .. }) => Some(marker.0.load(Relaxed)),
            Err(_) => None,
        }
    }

    /// Whether a deleted object may still exist. Google and R2 report versions even without versioning.
    async fn has_version(&self, path: &Path, version: String) -> Option<bool> {
        count(&self.counters().gets);
        let options = GetOptions { version: Some(version), ..GetOptions::default() };
        match self.env().timeout(TIMEOUT, self.objects().get_opts(path, options)).await? {
            // On S3, reading a version needs a permission that a node need not have.
            Ok(_) | Err(Error::PermissionDenied { .. }) => Some(true),
            Err(Error::NotFound { .. }) => Some(false),
            Err(error) => has_no_versions(&error).then_some(false),
        }
    }
}

/// Whether the store rejected the request because it does not know versions.
fn has_no_versions(error: &Error) -> bool {
    let text = causes(error);
    ["status code: 400", "status code: 501"].iter().any(|status| text.contains(status))
}
