//! Probes a bucket with concurrent creates of one key.
//!
//! A store that checks `If-None-Match` and writes in separate steps passes a sequential test, but would let
//! an owner and its successor both create the same WAL object. A race can reveal that, but not rule it out.

use crate::backend::Backend;
use crate::error::failure::{Failure, Reason};
use crate::metrics::stats::Method;
use crate::request::hedge::stall_timeout;
use crate::request::request_timeout;
use crate::{Store, StoreError, layout};
use bytes::Bytes;
use futures_util::future::join_all;
use headwater_node_env::{add, count};
use object_store::PutMode;
use object_store::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

/// The first round opens the connections, so the requests of later rounds arrive closer together.
const ROUNDS: usize = 3;
const CONTENDERS: u8 = 6;
const OBJECT_BYTES: usize = 16;

/// A create that the store acknowledged.
struct Winner {
    contents: Bytes,
    version: Option<String>,
}

impl Store {
    /// Fails if concurrent creates overwrite each other. Warns if the bucket is versioned.
    pub(crate) async fn probe_races(&self) -> Result<(), StoreError> {
        let failed = |right| move |reason: Reason| reason.probe_failed(right);
        let failures = AtomicU32::new(0);
        let mut deleted = None;
        for _ in 0..ROUNDS {
            let raced = self.retry(|| self.race_once(&failures)).await.map_err(failed("create"))?;
            let (path, winners) = raced.expect("a race never fails with NotFound");
            let found = self.retry(|| self.get_once(&path, None)).await;
            let deletion = self.retry(|| self.delete_once(&path)).await;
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
            deletion.map_err(failed("delete"))?;
            deleted = Some((path, winner.version.clone()));
        }
        if let Some((path, version)) = deleted.filter(|_| matches!(self.backend(), Backend::Bucket { .. })) {
            self.record_versioning(path, version).await;
        }
        Ok(())
    }

    /// Races for a new key. Any error counts as losing, because some stores throttle writes to one key.
    async fn race_once(&self, failures: &AtomicU32) -> Result<(Path, Vec<Winner>), Failure> {
        self.wait_for_throttle(Method::Put).await;
        let path = layout::probe(self.env().entropy.u128());
        let measured = self.slow_after(Method::Put, OBJECT_BYTES).unwrap_or_default();
        let timeout = stall_timeout(OBJECT_BYTES, failures.load(Relaxed)).max(measured);
        let timeout = timeout.min(request_timeout(OBJECT_BYTES));
        let mut winners = Vec::new();
        let mut reason = Reason::from("");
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
        let started = self.now();
        let response = self.env().timeout(timeout, put).await.ok_or("request timed out")?;
        let version = response.map_err(|error| self.diagnose(&error))?.version;
        self.record_latency(Method::Put, OBJECT_BYTES, self.now().saturating_sub(started));
        Ok(Winner { contents, version })
    }
}
