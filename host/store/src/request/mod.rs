//! What all store requests share: timeouts, error classification and retries. Also deletes.

pub(crate) mod create;
pub(crate) mod hedge;
pub(crate) mod listing;
pub(crate) mod loss;
pub(crate) mod read;
pub(crate) mod throttle;
pub(crate) mod whole;

use crate::Pinned;
use crate::backend::Backend;
use crate::backend::local::SyncError;
use crate::error::failure::{Failure, FailureKind, Reason};
use crate::error::storage_class;
use crate::metrics::stats::Method;
use crate::store::Store;
use futures_util::StreamExt;
use headwater_node_env::{Backoff, add};
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt};
use std::fmt::Display;
use std::time::Duration;

/// How often a bulk delete is repeated after an error.
const DELETE_RETRIES: u32 = 2;

/// Whether an error shows that the object does not exist. A missing bucket says nothing about the object.
pub(crate) fn is_missing_object(error: &Error) -> bool {
    let Error::NotFound { source, .. } = error else { return false };
    let message = source.to_string();
    !["<Code>NoSuchBucket<", "<Code>ContainerNotFound<"].iter().any(|code| message.contains(code))
}

/// Timeout for one attempt. A timed-out request may still complete alongside its retry.
pub(crate) fn request_timeout(bytes: usize) -> Duration {
    Duration::from_secs(15) + Duration::from_millis(bytes as u64 / 1024)
}

impl Store {
    /// Delays a request while the store refuses all of its kind. Call it once for each attempt.
    pub(crate) async fn wait_for_throttle(&self, method: Method) {
        let waited = self.throttle().wait(method).await;
        add(&self.counters().held_ms, u64::try_from(waited.as_millis()).unwrap_or(u64::MAX));
    }

    /// Records a read or a write that failed or was denied.
    pub(crate) fn record_failure(&self, method: Method, error: Option<&Error>) {
        // That is neither a denial nor overload, and must not delay the reads of other objects.
        if error.and_then(storage_class::diagnose).is_some() {
            return;
        }
        let denied = error.is_some_and(|error| self.count_denial(error));
        // Neither is overload: a full store needs GC to continue, and denied requests add no load.
        let is_full = error.is_some_and(|error| self.diagnose(error).cause == FailureKind::Full);
        if !matches!(self.backend(), Backend::Directory(_)) && !denied && !is_full {
            self.throttle().record_failure(method);
        }
    }

    /// Counts an error if it is a denial, and returns whether it is.
    pub(crate) fn count_denial(&self, error: &Error) -> bool {
        let denied = matches!(error, Error::PermissionDenied { .. } | Error::Unauthenticated { .. });
        add(&self.counters().denied, u64::from(denied));
        denied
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
            other => match self.diagnose(&other) {
                reason if reason.cause == FailureKind::ServerChanged => Failure::Permanent(reason),
                reason => Failure::Transient(reason),
            },
        }
    }

    /// Records and classifies the error of a foreground request.
    pub(crate) fn classify_foreground(&self, method: Method, error: Error) -> Failure {
        if !matches!(error, Error::NotFound { .. }) {
            self.record_failure(method, Some(&error));
        }
        self.classify(error)
    }

    /// Records the timeout of a foreground request.
    pub(crate) fn timed_out(&self, method: Method, what: impl FnOnce() -> String) -> Failure {
        self.record_failure(method, None);
        Failure::Transient(Reason { remedy: self.backend().network_remedy(), ..what().into() })
    }

    /// One attempt to delete a probe, on any server. A missing object is not an error.
    pub(crate) async fn delete_once(&self, path: &Path) -> Result<(), Failure> {
        self.wait_for_throttle(Method::Delete).await;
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

    async fn send_deletes(&self, paths: Vec<Path>) -> Result<(), Failure> {
        self.wait_for_throttle(Method::Delete).await;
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
        let delays = Backoff::new(Duration::from_millis(40), Duration::from_secs(2));
        JitteredBackoff { store: self, delays, attempt: 0 }
    }
}

impl Pinned {
    /// Deletes garbage, in bulk if the store supports it. Missing objects are not an error. Sends nothing while
    /// all reads and writes are failing.
    pub(crate) async fn delete_many(&self, paths: Vec<Path>) -> Result<(), Failure> {
        let mut backoff = self.backoff();
        let started = self.now();
        loop {
            if !self.throttle().admit_deletion().await {
                add(&self.counters().deletes_put_off, 1);
                return Err(Failure::Transient("garbage collection deferred: the store is failing".into()));
            }
            let result = self.send_deletes(paths.clone()).await;
            let may_retry = backoff.attempts() < DELETE_RETRIES && self.now() < started + request_timeout(0);
            match result {
                Err(Failure::Transient(_)) if may_retry => backoff.wait_quietly().await,
                result => return result,
            }
        }
    }
}

/// Exponential backoff with jitter that also counts and logs retries.
pub(crate) struct JitteredBackoff<'a> {
    store: &'a Store,
    delays: Backoff,
    attempt: u32,
}

impl JitteredBackoff<'_> {
    pub(crate) async fn wait(&mut self, reason: &(impl Display + Sync)) {
        let attempt = self.attempt.saturating_add(1);
        if attempt == 3 || attempt.is_multiple_of(30) {
            tracing::warn!(attempt, reason = reason.to_string(), "store request failed; retrying");
        }
        add(&self.store.counters().retries, 1);
        self.wait_quietly().await;
    }

    /// For requests that no client needs, and whose callers report a lasting failure.
    pub(crate) async fn wait_quietly(&mut self) {
        self.attempt = self.attempt.saturating_add(1);
        let env = self.store.env();
        let half = self.delays.next_delay().as_millis() as u64 / 2;
        let jittered = Duration::from_millis(half + env.entropy.u64() % half);
        env.clock.sleep(jittered).await;
    }

    pub(crate) fn attempts(&self) -> u32 {
        self.attempt
    }
}
