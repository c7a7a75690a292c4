//! Finds out whether a bucket keeps deleted objects as versions, which an erasure does not remove.

use crate::Store;
use crate::backend::Backend;
use crate::diagnosis::causes;
use crate::health::TestObject;
use headwater_env::count;
use object_store::path::Path;
use object_store::{Error, GetOptions};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The time for one request.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The time for all attempts of a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_ATTEMPTS: u32 = 4;

impl Store {
    /// Brings [`StoreCondition::keeps_versions`](crate::StoreCondition) up to date, by creating and deleting a small
    /// object. It stays as it is if all attempts fail.
    #[doc(hidden)]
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
        self.record_versioning(created.version.map(|version| (path, version))).await
    }

    /// Takes an object that has just been deleted, if the store gave it a version. Returns `None` if the store
    /// fails to say whether the version remains.
    pub(crate) async fn record_versioning(&self, deleted: Option<(Path, String)>) -> Option<()> {
        // The version is "null" while versioning is suspended.
        let keeps_versions = match deleted.filter(|(_, version)| !version.is_empty() && version != "null") {
            Some((path, version)) => self.has_version(&path, version).await?,
            None => false,
        };
        if !self.stats().keeps_versions.swap(keeps_versions, Relaxed) && keeps_versions {
            tracing::warn!(
                "the bucket appears to have versioning enabled, so deletes free no space; add a lifecycle \
                 rule that expires noncurrent versions and delete markers (see docs/stores.md)"
            );
        }
        Some(())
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
