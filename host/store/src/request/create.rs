//! Creates an object if it is absent.
//!
//! When a create gets "already exists", the object is read back and compared, because it may be from an earlier
//! attempt or from a copy of this one.

use crate::Store;
use crate::backend::folders::Caching;
use crate::error::failure::{Failure, FailureKind};
use crate::format::header::Header;
use crate::layout;
use crate::metrics::stats::Method;
use crate::request::hedge::{Hedged, ResendIf, stall_timeout};
use crate::request::request_timeout;
use bytes::Bytes;
use headwater_node_env::{BoxFuture, add, count};
use object_store::path::Path;
use object_store::{Error, PutMode, PutOptions, PutPayload};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

/// How a create ended.
#[derive(Debug)]
pub(crate) enum Created {
    /// Stored by this attempt or an earlier one.
    Stored,
    /// The key already holds these different contents.
    Taken(Bytes),
}

/// What the copies of one create share. They all send the same bytes.
struct Upload {
    store: Store,
    path: Path,
    payload: PutPayload,
    options: PutOptions,
    sent: AtomicU32,
    /// The caller has its result, so later responses mean nothing.
    is_settled: AtomicBool,
}

impl Store {
    /// One request to create an object with exactly these contents.
    pub(crate) fn create_once<'a>(
        &'a self,
        path: &'a Path,
        parts: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Created, Failure>> {
        Box::pin(self.attempt_create(path, parts, false))
    }

    /// Like [`Store::create_once`], without a timeout. A directory writes the object past the page cache.
    pub(crate) fn create_uncached<'a>(
        &'a self,
        path: &'a Path,
        parts: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Created, Failure>> {
        let mut options = PutOptions::from(PutMode::Create);
        options.extensions.insert(Caching::Uncached);
        Box::pin(Upload::new(self, path, parts, options).send())
    }

    /// Like [`Store::create_once`], with copies if a remote store is slow to respond.
    pub(crate) fn create_hedged<'a>(
        &'a self,
        path: &'a Path,
        parts: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Created, Failure>> {
        Box::pin(self.attempt_create(path, parts, self.backend().is_remote()))
    }

    async fn attempt_create(
        &self,
        path: &Path,
        parts: &[Bytes],
        is_hedged: bool,
    ) -> Result<Created, Failure> {
        self.wait_for_throttle(Method::Put).await;
        let upload = Upload::new(self, path, parts, PutMode::Create.into());

        let len = upload.payload.content_length();
        let started = self.now();
        let limit = request_timeout(len);
        let result = if is_hedged {
            // A late copy of a data object could outlive the deletion of the object, and appends wait for none.
            let is_data = layout::parse_data(path).is_some();
            let resend = if is_data { ResendIf::Stalled } else { ResendIf::SlowOrStalled };
            let mut hedged = Hedged::new(self, Method::Put, len, resend);
            let result = self.env().timeout(limit, hedged.run(|| upload.clone().send(), || None)).await;
            upload.is_settled.store(true, Relaxed);
            if result.is_some() {
                hedged.finish_within(self.loser_timeout(len));
            }
            result
        } else {
            let result = self.env().timeout(limit, upload.send()).await;
            // The startup probe gives the first hedges their measure.
            if self.backend().is_remote() && matches!(result, Some(Ok(Created::Stored))) {
                self.record_latency(Method::Put, len, self.now().saturating_sub(started));
            }
            result
        };

        result.unwrap_or_else(|| {
            self.record_timeout(Method::Put, started);
            Err(self.timed_out(Method::Put, || format!("timed out creating an object of {len} bytes")))
        })
    }

    /// How long a copy may go on after another has won. In a database, it holds one of few connections.
    fn loser_timeout(&self, len: usize) -> Duration {
        if self.is_database() { stall_timeout(len, 0) } else { request_timeout(len) }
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
        loop {
            match self.create_hedged(path, parts).await {
                Ok(created) => return Ok(created),
                Err(Failure::Permanent(reason)) => return Err(reason.to_string()),
                Err(Failure::NotFound) => backoff.wait(&"absent").await,
                Err(Failure::Transient(reason)) => backoff.wait(&reason).await,
            }
        }
    }
}

impl Upload {
    fn new(store: &Store, path: &Path, parts: &[Bytes], options: PutOptions) -> Arc<Upload> {
        Arc::new(Upload {
            store: store.clone(),
            path: path.clone(),
            payload: parts.iter().cloned().collect(),
            options,
            sent: AtomicU32::new(0),
            is_settled: AtomicBool::new(false),
        })
    }

    async fn send(self: Arc<Self>) -> Result<Created, Failure> {
        let Upload { store, path, payload, .. } = &*self;
        if self.is_settled.load(Relaxed) {
            return Err(superseded());
        }

        let len = payload.content_length();
        let started = store.now();
        self.sent.fetch_add(1, Relaxed);
        count(&store.counters().puts);
        add(&store.counters().put_bytes, len as u64);
        let response = store.objects().put_opts(path, payload.clone(), self.options.clone()).await;
        if self.is_settled.load(Relaxed) {
            return Err(superseded());
        }

        // A store that limits the writes to a key has rejected one copy because of another.
        let has_copies = self.sent.load(Relaxed) > 1;
        if has_copies
            && response.as_ref().is_err_and(|it| store.diagnose(it).cause == FailureKind::KeyThrottled)
        {
            return self.compare_existing().await;
        }

        store.record_response(Method::Put, started, len, Some(&response));
        match response {
            Ok(_) => Ok(Created::Stored),
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. } | Error::NotModified { .. }) => {
                self.compare_existing().await
            }
            Err(error) => {
                let message = store.diagnose(&error);
                Err(match store.classify_foreground(Method::Put, error) {
                    // The bucket or directory is missing, and may come back.
                    Failure::NotFound => Failure::Transient(
                        format!("cannot create {path}: bucket or directory not found: {message}").into(),
                    ),
                    other => other,
                })
            }
        }
    }

    /// After a conflict, checks whether the existing object has our contents.
    async fn compare_existing(&self) -> Result<Created, Failure> {
        let Upload { store, path, payload, .. } = self;
        let found = match store.get_with(path, None, payload.content_length()).await {
            Ok(found) => found,
            // The conflict was with a request still in flight, as S3's 409 is, or the store is inconsistent.
            Err(Failure::NotFound) => {
                let reason = format!("create of {path} conflicted, but the object was not found");
                return Err(Failure::Transient(reason.into()));
            }
            Err(other) => return Err(other),
        };
        if !same(&found, payload) {
            return Ok(Created::Taken(found));
        }
        // The earlier request may not have synced yet, or its fsync may have failed.
        store.flush(path).await?;
        count(&store.counters().lost_answers);
        Ok(Created::Stored)
    }
}

fn superseded() -> Failure {
    Failure::Transient("another copy of the request has finished".into())
}

fn same(found: &Bytes, payload: &PutPayload) -> bool {
    let mut rest = Some(&found[..]);
    for part in payload {
        rest = rest.and_then(|rest| rest.strip_prefix(&part[..]));
    }
    rest.is_some_and(<[u8]>::is_empty)
}
