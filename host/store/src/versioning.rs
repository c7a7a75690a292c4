//! Finds out whether a bucket keeps deleted objects as versions, which an erasure does not remove.

use crate::backend::Backend;
use crate::{Store, layout};
use headwater_env::count;
use object_store::path::Path;
use object_store::{Error, GetOptions, PutMode, PutPayload};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);

impl Store {
    /// Brings [`StoreCondition::keeps_versions`](crate::StoreCondition) up to date, by creating and deleting a small
    /// object. A failure leaves it as it is.
    #[doc(hidden)]
    pub async fn check_versioning(&self) {
        if !matches!(self.backend(), Backend::Bucket { .. }) {
            return;
        }
        let path = layout::probe(self.env().entropy.u128());
        count(&self.counters().puts);
        let put = self.objects().put_opts(&path, PutPayload::from_static(b"test"), PutMode::Create.into());
        let Some(Ok(created)) = self.env().timeout(TIMEOUT, put).await else { return };
        let deleted = self.env().timeout(TIMEOUT, self.retry(|| self.delete_once(&path))).await;
        if matches!(deleted, Some(Ok(_))) {
            self.record_versioning(created.version.map(|version| (path, version))).await;
        }
    }

    /// Takes an object that has just been deleted, if the store gave it a version.
    pub(crate) async fn record_versioning(&self, deleted: Option<(Path, String)>) {
        // The version is "null" while versioning is suspended.
        let keeps_versions = match deleted.filter(|(_, version)| !version.is_empty() && version != "null") {
            Some((path, version)) => self.has_version(&path, version).await,
            None => Some(false),
        };
        let Some(keeps_versions) = keeps_versions else { return };
        if !self.stats().keeps_versions.swap(keeps_versions, Relaxed) && keeps_versions {
            tracing::warn!(
                "the bucket appears to have versioning enabled, so deletes free no space; add a lifecycle \
                 rule that expires noncurrent versions and delete markers (see docs/stores.md)"
            );
        }
    }

    /// Whether a deleted object may still exist. Google and R2 report versions even without versioning.
    async fn has_version(&self, path: &Path, version: String) -> Option<bool> {
        count(&self.counters().gets);
        let options = GetOptions { version: Some(version), ..GetOptions::default() };
        let response = self.env().timeout(TIMEOUT, self.objects().get_opts(path, options)).await?;
        // On S3, reading a version needs a permission that a node need not have.
        Some(matches!(response, Ok(_) | Err(Error::PermissionDenied { .. })))
    }
}
