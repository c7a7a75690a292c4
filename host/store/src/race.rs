//! Probes a bucket with concurrent creates of one key.
//!
//! A store that checks `If-None-Match` and writes in separate steps passes a sequential test, but would let
//! an owner and its successor both create the same WAL object. A race can reveal that, but not rule it out.

use crate::failure::{Failure, Reason};
use crate::{Store, StoreError, layout};
use bytes::Bytes;
use futures_util::future::join_all;
use headwater_env::{add, count};
use object_store::path::Path;
use object_store::{Error, GetOptions, PutMode};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

/// The first round opens the connections, so the requests of later rounds arrive closer together.
const ROUNDS: usize = 3;
const CONTENDERS: u8 = 6;
const OBJECT_BYTES: usize = 16;
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// A create that the store acknowledged.
struct Winner {
    contents: Bytes,
    version: Option<String>,
}

impl Store {
    /// Fails if concurrent creates overwrite each other. Warns if the bucket is versioned.
    pub(crate) async fn probe_races(&self) -> Result<(), StoreError> {
        let failed = |right| move |reason: Reason| reason.probe_failed(right);
        let (failures, mut deleted_version) = (AtomicU32::new(0), None);
        for _ in 0..ROUNDS {
            let raced = self.retry(|| self.race_once(&failures)).await.map_err(failed("create"))?;
            let (path, winners) = raced.expect("a race never fails with NotFound");
            let found = self.retry(|| self.get_once(&path, None)).await;
            let deleted = self.retry(|| self.delete_once(&path)).await;
            let [winner] = &winners[..] else {
                return Err(StoreError::CannotFence(format!(
                    "{} concurrent creates of one key succeeded; use a store whose conditional puts \
                     (If-None-Match) are atomic",
                    winners.len()
                )));
            };
            if found.map_err(failed("read"))?.as_ref() != Some(&winner.contents) {
                return Err(failed("read")(
                    "the contents differ from those of the create that won a race".into(),
                ));
            }
            deleted.map_err(failed("delete"))?;
            deleted_version = winner.version.clone().map(|version| (path, version));
        }
        if let Some((path, version)) = deleted_version
            && self.keeps_version(&path, version).await
        {
            tracing::warn!(
                "the bucket appears to have versioning enabled, so deletes free no space; add a lifecycle \
                 rule that expires noncurrent versions and delete markers (see docs/stores.md)"
            );
        }
        Ok(())
    }

    /// Whether a deleted object may still exist. Google and R2 report versions even without versioning.
    async fn keeps_version(&self, path: &Path, version: String) -> bool {
        count(&self.counters().gets);
        let get =
            self.objects().get_opts(path, GetOptions { version: Some(version), ..GetOptions::default() });
        // On S3, reading a version needs a permission that a node need not have.
        matches!(
            self.env().timeout(VERSION_TIMEOUT, get).await,
            Some(Ok(_) | Err(Error::PermissionDenied { .. }))
        )
    }

    /// Races for a new key. Any error counts as losing, because some stores throttle writes to one key.
    async fn race_once(&self, failures: &AtomicU32) -> Result<(Path, Vec<Winner>), Failure> {
        self.wait_for_throttle().await;
        let path = layout::probe(self.env().entropy.u128());
        let timeout = self.create_timeout(OBJECT_BYTES, failures.load(Relaxed));
        let (mut winners, mut reason) = (Vec::new(), Reason::from(""));
        for result in join_all((0..CONTENDERS).map(|id| self.contend(&path, id, timeout))).await {
            match result {
                Ok(winner) => winners.push(winner),
                Err(error) => reason = error,
            }
        }
        if winners.is_empty() {
            // If only the response was lost, garbage collection deletes the object.
            failures.fetch_add(1, Relaxed);
            return Err(Failure::Transient(reason));
        }
        Ok((path, winners))
    }

    async fn contend(&self, path: &Path, id: u8, timeout: Duration) -> Result<Winner, Reason> {
        let contents = Bytes::from(vec![id; OBJECT_BYTES]);
        count(&self.counters().puts);
        add(&self.counters().put_bytes, OBJECT_BYTES as u64);
        let put = self.objects().put_opts(path, contents.clone().into(), PutMode::Create.into());
        let response = self.env().timeout(timeout, put).await.ok_or("request timed out")?;
        let version = response.map_err(|error| self.diagnose(&error))?.version;
        // The version is "null" while versioning is suspended.
        Ok(Winner { contents, version: version.filter(|it| !it.is_empty() && it != "null") })
    }
}
