//! Single store requests: timeouts, error classification and retries.
//!
//! When a create gets "already exists", the object is read back and compared, because the response to an
//! earlier attempt may have been lost.

use crate::backend::Backend;
use crate::failure::{Cause, Failure, Reason};
use crate::header::Header;
use crate::local::SyncError;
use crate::stats::Method;
use crate::store::Store;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use headwater_env::{BoxFuture, add};
use object_store::path::Path;
use object_store::{
    Error, GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload,
};
use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

/// How a create ended.
#[derive(Debug)]
pub(crate) enum Created {
    /// Stored by this attempt or an earlier one.
    Stored,
    /// The key already holds these different contents.
    Taken(Bytes),
}

/// Whether an error shows that the object does not exist. A missing bucket says nothing about the object.
pub(crate) fn is_missing_object(error: &Error) -> bool {
    let Error::NotFound { source, .. } = error else { return false };
    let message = source.to_string();
    !["<Code>NoSuchBucket<", "<Code>ContainerNotFound<"].iter().any(|code| message.contains(code))
}

/// Size assumed for read timeouts. Few reads are larger.
const TYPICAL_READ_BYTES: usize = 8 << 20;

/// Timeout for one attempt. A timed-out request may still complete alongside its retry.
pub(crate) fn request_timeout(bytes: usize) -> Duration {
    Duration::from_secs(15) + Duration::from_millis(bytes as u64 / 1024)
}

/// Timeout for the first attempts of a create in a bucket: 2 s twice, then 4 s and 8 s.
///
/// Several connections can die silently at once, and appends wait less than [`request_timeout`]. A bucket
/// with three seconds of latency still succeeds in time. The timeout grows quickly with size, because
/// resending more than a few MiB only takes bandwidth from other requests.
fn fast_retry_timeout(bytes: usize, attempts: u32) -> Duration {
    Duration::from_secs(2 << attempts.saturating_sub(1).min(3)) + Duration::from_millis(bytes as u64 / 256)
}

impl Store {
    /// Waits out any `Retry-After` period.
    pub(crate) async fn wait_for_throttle(&self) {
        let waited = self.throttle().wait().await;
        add(&self.counters().held_ms, u64::try_from(waited.as_millis()).unwrap_or(u64::MAX));
    }

    /// Records a failed or denied foreground request.
    pub(crate) fn record_failure(&self, error: Option<&Error>) {
        let denied = matches!(error, Some(Error::PermissionDenied { .. } | Error::Unauthenticated { .. }));
        add(&self.counters().denied, u64::from(denied));
        // Neither is overload: a full store needs GC to continue, and denied requests add no load.
        let is_full = error.is_some_and(|error| self.diagnose(error).cause == Cause::Full);
        if !matches!(self.backend(), Backend::Directory(_)) && !denied && !is_full {
            self.throttle().record_failure();
        }
    }

    pub(crate) fn diagnose(&self, error: &Error) -> Reason {
        self.backend().diagnose(error)
    }

    fn classify(&self, error: Error) -> Failure {
        match error {
            _ if is_missing_object(&error) => Failure::NotFound,
            Error::Generic { ref source, .. } if source.is::<SyncError>() => {
                Failure::Permanent(self.diagnose(&error))
            }
            Error::NotImplemented { .. }
            | Error::NotSupported { .. }
            | Error::InvalidPath { .. }
            | Error::UnknownConfigurationKey { .. } => Failure::Permanent(self.diagnose(&error)),
            other => Failure::Transient(self.diagnose(&other)),
        }
    }

    /// Records and classifies the error of a foreground request.
    pub(crate) fn classify_foreground(&self, error: Error) -> Failure {
        if !matches!(error, Error::NotFound { .. }) {
            self.record_failure(Some(&error));
        }
        self.classify(error)
    }

    /// Records the timeout of a foreground request.
    pub(crate) fn timed_out(&self, what: impl FnOnce() -> String) -> Failure {
        self.record_failure(None);
        Failure::Transient(Reason { remedy: self.backend().network_remedy(), ..what().into() })
    }

    /// One attempt to create an object with exactly these contents.
    pub(crate) async fn create_once(&self, path: &Path, parts: &[Bytes]) -> Result<Created, Failure> {
        self.create_within(request_timeout(total(parts)), path, parts).await
    }

    /// The timeout of a create that follows `attempts` failed ones.
    pub(crate) fn create_timeout(&self, len: usize, attempts: u32) -> Duration {
        match self.backend().is_remote() && !self.throttle().is_slow() {
            true => fast_retry_timeout(len, attempts).min(request_timeout(len)),
            false => request_timeout(len),
        }
    }

    pub(crate) fn create_within<'a>(
        &'a self,
        limit: Duration,
        path: &'a Path,
        parts: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Created, Failure>> {
        Box::pin(self.send_create(limit, path, parts))
    }

    async fn send_create(&self, limit: Duration, path: &Path, parts: &[Bytes]) -> Result<Created, Failure> {
        self.wait_for_throttle().await;
        let len = total(parts);
        add(&self.counters().puts, 1);
        add(&self.counters().put_bytes, len as u64);
        let payload: PutPayload = parts.iter().cloned().collect();
        let options = PutOptions { mode: PutMode::Create, ..PutOptions::default() };
        let put = self.objects().put_opts(path, payload, options);
        let started = self.now();
        let response = self.env().timeout(limit, put).await;
        self.record_response(Method::Put, started, len, response.as_ref());
        // Only successes measure latency. A slow failure may be a connect timeout.
        if matches!(response, Some(Ok(_))) && self.now().saturating_sub(started) >= fast_retry_timeout(len, 0)
        {
            self.throttle().record_slow();
        }
        match response {
            None => Err(self.timed_out(|| format!("timed out creating an object of {len} bytes"))),
            Some(Ok(_)) => Ok(Created::Stored),
            Some(Err(
                Error::AlreadyExists { .. } | Error::Precondition { .. } | Error::NotModified { .. },
            )) => self.compare_existing(path, parts).await,
            Some(Err(error)) => {
                let message = self.diagnose(&error);
                Err(match self.classify_foreground(error) {
                    // The bucket or directory is missing, and may come back.
                    Failure::NotFound => Failure::Transient(
                        format!("cannot create {path}: bucket or directory not found: {message}").into(),
                    ),
                    other => other,
                })
            }
        }
    }

    /// After "already exists", checks whether the existing object has our contents.
    async fn compare_existing(&self, path: &Path, parts: &[Bytes]) -> Result<Created, Failure> {
        let found = match self.get_with(path, None, total(parts)).await {
            Ok(found) => found,
            // The conflict was with an attempt still in flight, or the store is inconsistent.
            Err(Failure::NotFound) => {
                let reason = format!("create of {path} conflicted, but the object was not found");
                return Err(Failure::Transient(reason.into()));
            }
            Err(other) => return Err(other),
        };
        if !same(&found, parts) {
            return Ok(Created::Taken(found));
        }
        // The earlier attempt may not have synced yet, or its fsync may have failed.
        self.flush(path).await?;
        add(&self.counters().lost_answers, 1);
        // The response may have been slow rather than lost.
        self.throttle().record_slow();
        Ok(Created::Stored)
    }

    /// Creates a WAL or data object with exactly these contents. Idempotent. Retries transient failures
    /// indefinitely; the caller sets the timeout.
    pub(crate) async fn create(&self, path: &Path, parts: &[Bytes]) -> Result<Created, String> {
        // Contents without a valid header are either corruption or a proxy's error page.
        let has_invalid_header = |created: &Result<Created, String>| match created {
            Ok(Created::Taken(found)) => Header::decode(found).is_err(),
            _ => false,
        };
        self.confirm_loss_with_retry(|| self.create_with_retry(path, parts), has_invalid_header).await
    }

    async fn create_with_retry(&self, path: &Path, parts: &[Bytes]) -> Result<Created, String> {
        let mut backoff = self.backoff();
        let len = total(parts);
        loop {
            let limit = self.create_timeout(len, backoff.attempts());
            match self.create_within(limit, path, parts).await {
                Ok(created) => return Ok(created),
                Err(Failure::Permanent(reason)) => return Err(reason.to_string()),
                Err(Failure::NotFound) => backoff.wait(&"absent").await,
                Err(Failure::Transient(reason)) => backoff.wait(&reason).await,
            }
        }
    }

    /// One attempt to read an object or a range of it. The range may extend past the end.
    pub(crate) async fn get_once(&self, path: &Path, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        self.get_with(path, range.map(GetRange::Bounded), TYPICAL_READ_BYTES).await
    }

    /// One attempt to read the last `len` bytes of an object.
    pub(crate) async fn get_suffix(&self, path: &Path, len: u64) -> Result<Bytes, Failure> {
        self.get_with(path, Some(GetRange::Suffix(len)), TYPICAL_READ_BYTES).await
    }

    /// Reads with a timeout scaled to `bytes`.
    pub(crate) fn get_with<'a>(
        &'a self,
        path: &'a Path,
        range: Option<GetRange>,
        bytes: usize,
    ) -> BoxFuture<'a, Result<Bytes, Failure>> {
        Box::pin(self.send_get(path, range, bytes))
    }

    async fn send_get(&self, path: &Path, range: Option<GetRange>, bytes: usize) -> Result<Bytes, Failure> {
        self.wait_for_throttle().await;
        add(&self.counters().gets, 1);
        let options = GetOptions { range, ..GetOptions::default() };
        let get = async {
            match self.backend() {
                Backend::Bucket { .. } => self.get_hedged(path, options).boxed().await,
                // A database returns an object in one piece, so a large one would look stalled.
                Backend::Postgres(_) if bytes <= TYPICAL_READ_BYTES => {
                    self.get_hedged(path, options).boxed().await
                }
                _ => self.objects().get_opts(path, options).await?.bytes().await,
            }
        };
        let started = self.now();
        let response = self.env().timeout(request_timeout(bytes.max(TYPICAL_READ_BYTES)), get).await;
        let len = response.iter().flatten().map(Bytes::len).sum();
        self.record_response(Method::Get, started, len, response.as_ref());
        match response {
            None => Err(self.timed_out(|| format!("timed out reading {path}"))),
            Some(Ok(bytes)) => {
                add(&self.counters().get_bytes, bytes.len() as u64);
                Ok(bytes)
            }
            Some(Err(error)) => Err(self.classify_foreground(error)),
        }
    }

    /// Reads a whole object, retrying transient failures indefinitely. Returns `None` if it does not exist.
    pub(crate) async fn get(&self, path: &Path) -> Result<Option<Bytes>, String> {
        let mut backoff = self.backoff();
        loop {
            match self.get_once(path, None).await {
                Ok(bytes) => return Ok(Some(bytes)),
                Err(Failure::NotFound) => return Ok(None),
                Err(Failure::Permanent(reason)) => return Err(reason.to_string()),
                Err(Failure::Transient(reason)) => backoff.wait(&reason).await,
            }
        }
    }

    /// One attempt to delete an object. A missing object is not an error.
    pub(crate) async fn delete_once(&self, path: &Path) -> Result<(), Failure> {
        self.wait_for_throttle().await;
        let started = self.now();
        let response = self.env().timeout(request_timeout(0), self.objects().delete(path)).await;
        self.record_response(Method::Delete, started, 0, response.as_ref());
        match response {
            None => Err(Failure::Transient(format!("timed out deleting {path}").into())),
            Some(Ok(())) => {
                add(&self.counters().deletes, 1);
                Ok(())
            }
            Some(Err(error)) => match self.classify(error) {
                Failure::NotFound => Ok(()),
                other => Err(other),
            },
        }
    }

    /// One attempt to delete garbage, in bulk if the store supports it. Missing objects are not an error.
    /// Sends nothing while foreground requests are failing.
    pub(crate) async fn delete_many(&self, paths: Vec<Path>) -> Result<(), Failure> {
        if !self.throttle().allows_background() {
            add(&self.counters().deletes_put_off, 1);
            return Err(Failure::Transient("garbage collection deferred: the store is overloaded".into()));
        }
        self.wait_for_throttle().await;
        let count = paths.len() as u64;
        let paths = futures_util::stream::iter(paths.into_iter().map(Ok)).boxed();
        let mut responses = self.objects().delete_stream(paths);
        let drain = async {
            while let Some(response) = responses.next().await {
                match response {
                    Err(error) if !is_missing_object(&error) => return Err(error),
                    _ => {}
                }
            }
            Ok(())
        };
        let limit = request_timeout(0) + Duration::from_millis(count * 20);
        let started = self.now();
        let drained = self.env().timeout(limit, drain).await;
        self.record_response(Method::Delete, started, 0, drained.as_ref());
        let drained = drained.ok_or_else(|| Failure::Transient("bulk delete timed out".into()))?;
        drained.map_err(|error| self.classify(error))?;
        add(&self.counters().deletes, count);
        Ok(())
    }

    pub(crate) fn backoff(&self) -> JitteredBackoff<'_> {
        JitteredBackoff { store: self, attempt: 0 }
    }
}

fn total(parts: &[Bytes]) -> usize {
    parts.iter().map(Bytes::len).sum()
}

fn same(found: &Bytes, parts: &[Bytes]) -> bool {
    let mut at = 0;
    found.len() == total(parts)
        && parts.iter().all(|part| {
            let piece = &found[at..at + part.len()];
            at += part.len();
            piece == part
        })
}

/// Exponential backoff with jitter that also counts and logs retries.
pub(crate) struct JitteredBackoff<'a> {
    store: &'a Store,
    attempt: u32,
}

impl JitteredBackoff<'_> {
    pub(crate) async fn wait(&mut self, reason: &(impl Display + Sync)) {
        self.attempt = self.attempt.saturating_add(1);
        if self.attempt == 3 || self.attempt.is_multiple_of(30) {
            tracing::warn!(
                attempt = self.attempt,
                reason = reason.to_string(),
                "store request failed; retrying"
            );
        }
        let env = self.store.env();
        add(&self.store.counters().retries, 1);
        let top = (20u64 << self.attempt.min(7)).min(2_000);
        let jittered = Duration::from_millis(top / 2 + env.entropy.u64() % (top / 2));
        env.clock.sleep(jittered).await;
    }

    pub(crate) fn attempts(&self) -> u32 {
        self.attempt
    }
}
