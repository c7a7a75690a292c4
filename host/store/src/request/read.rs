//! Reads an object or a range of it.

use crate::Store;
use crate::backend::Backend;
use crate::bucket::Provider;
use crate::error::failure::Failure;
use crate::metrics::stats::Method;
use crate::request::hedge::{Hedged, MAX_BYTES, Received, ResendIf};
use crate::request::request_timeout;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use headwater_node_env::{BoxFuture, add, count};
use object_store::path::Path;
use object_store::{Error, GetOptions, GetRange};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;

/// Size assumed for read timeouts. Few reads are larger.
const TYPICAL_READ_BYTES: usize = MAX_BYTES;

/// What the copies of one read share.
struct Download {
    store: Store,
    path: Path,
    range: Option<GetRange>,
    received: Mutex<Option<Received>>,
}

impl Store {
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
        Box::pin(async move {
            let read = self.send_get(path, range, bytes).await;
            self.record_storage_class(path, &read);
            read
        })
    }

    async fn send_get(&self, path: &Path, range: Option<GetRange>, bytes: usize) -> Result<Bytes, Failure> {
        self.wait_for_throttle(Method::Get).await;
        // A database returns an object in one piece, so a large one would look stalled.
        let is_hedged = self.backend().is_remote() && (!self.is_database() || bytes <= TYPICAL_READ_BYTES);
        let get = async {
            if is_hedged {
                return self.get_hedged(path, range).boxed().await;
            }
            count(&self.counters().gets);
            self.objects().get_opts(path, GetOptions { range, ..GetOptions::default() }).await?.bytes().await
        };
        let started = self.now();
        let response = self.env().timeout(request_timeout(bytes.max(TYPICAL_READ_BYTES)), get).await;
        let len = response.iter().flatten().map(Bytes::len).sum();
        self.record_response(Method::Get, started, len, response.as_ref());
        match response {
            None => Err(self.timed_out(Method::Get, || format!("timed out reading {path}"))),
            Some(Ok(bytes)) => {
                add(&self.counters().get_bytes, bytes.len() as u64);
                Ok(bytes)
            }
            Some(Err(error)) => Err(self.classify_foreground(Method::Get, error)),
        }
    }

    async fn get_hedged(&self, path: &Path, range: Option<GetRange>) -> Result<Bytes, Error> {
        let expected = match &range {
            Some(GetRange::Bounded(range)) => range.end.saturating_sub(range.start),
            Some(GetRange::Suffix(len)) => *len,
            Some(GetRange::Offset(_)) | None => 0,
        };
        let download =
            Arc::new(Download { store: self.clone(), path: path.clone(), range, received: Mutex::default() });
        let expected = usize::try_from(expected).unwrap_or(usize::MAX);
        let mut hedged = Hedged::new(self, Method::Get, expected, ResendIf::SlowOrStalled);
        hedged.run(|| download.clone().send(), || *download.received.lock()).await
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

    /// Azure has no suffix ranges, so this asks for the size of the object, which never changes. It reads one
    /// byte, because the response to a HEAD would not tell a missing object from a missing container.
    async fn last_bytes(&self, path: &Path, len: u64) -> Result<GetRange, Error> {
        count(&self.counters().gets);
        let first = GetOptions { range: Some(GetRange::Bounded(0..1)), ..GetOptions::default() };
        let response = self.objects().get_opts(path, first).await?;
        let size = response.meta.size;
        // An unread body would close the connection.
        response.bytes().await?;
        Ok(GetRange::Offset(size.saturating_sub(len)))
    }
}

impl Download {
    async fn send(self: Arc<Self>) -> Result<Bytes, Error> {
        let Download { store, path, range, received } = &*self;
        count(&store.counters().gets);
        let range = match (range, store.backend()) {
            (&Some(GetRange::Suffix(len)), Backend::Bucket { provider: Provider::Azure, .. }) => {
                Some(store.last_bytes(path, len).await?)
            }
            _ => range.clone(),
        };
        let response = store.objects().get_opts(path, GetOptions { range, ..GetOptions::default() }).await?;
        let bytes = response.range.end - response.range.start;
        let record = || {
            let now = store.now();
            let mut received = received.lock();
            *received = Some(Received { first: received.map_or(now, |it| it.first), last: now, bytes });
        };
        record();
        object_store::collect_bytes(response.into_stream().inspect(|_| record()), Some(bytes)).await
    }
}
