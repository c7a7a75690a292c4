//! Measures store requests and WAL flushes, for metrics and for [`health`](crate::metrics::health).

use crate::Store;
use crate::metrics::health::{Activity, Health};
use crate::request::is_missing_object;
use headwater_node_env::{Histogram, HistogramSnapshot, count};
use object_store::Error;
use object_store::path::Path;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A kind of store request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Method {
    Put,
    Get,
    List,
    Delete,
}

const METHODS: [(Method, &str); 4] =
    [(Method::Put, "put"), (Method::Get, "get"), (Method::List, "list"), (Method::Delete, "delete")];

/// The finished requests of one method. A read with its copies, a page of a listing and a bulk delete each count once.
#[derive(Clone, Copy, Debug)]
pub struct RequestStats {
    /// `put`, `get`, `list` or `delete`.
    pub method: &'static str,
    /// Requests that failed or timed out. A missing object or a lost conditional create is not an error.
    pub errors: u64,
    /// Copies that were sent because a request was slow among recent ones.
    pub hedges: u64,
    /// The duration of all requests, including failed ones.
    pub latency: HistogramSnapshot,
}

#[derive(Default)]
pub(crate) struct Stats {
    errors: [AtomicU64; METHODS.len()],
    hedges: [AtomicU64; METHODS.len()],
    latency: [Histogram; METHODS.len()],
    pub wal_flushes: Histogram,
    pub health: Mutex<Health>,
    pub keeps_versions: AtomicBool,
    pub is_gone: AtomicBool,
    /// The last object that could not be read because of its storage class, and the error.
    pub archived: Mutex<Option<(Path, String)>>,
    /// The last deleted object that the bucket has kept, and its version.
    pub kept_version: Mutex<Option<(Path, String)>>,
}

impl Stats {
    pub(crate) fn count_hedge(&self, method: Method) {
        count(&self.hedges[method as usize]);
    }

    pub(crate) fn hedges(&self, method: Method) -> u64 {
        self.hedges[method as usize].load(Relaxed)
    }
}

/// Whether an error is a normal response to a request.
fn is_expected(method: Method, error: &Error) -> bool {
    match error {
        // Azure also responds with a conflict to a read of an archived object.
        Error::AlreadyExists { .. } => method != Method::Get,
        Error::Precondition { .. } | Error::NotModified { .. } => true,
        _ => method != Method::Put && is_missing_object(error),
    }
}

impl Store {
    /// The monotonic time.
    pub(crate) fn now(&self) -> Duration {
        self.env().clock.monotonic()
    }

    /// Records the response to a request that transferred `bytes`. `None` is a timeout.
    pub(crate) fn record_response<T>(
        &self,
        method: Method,
        started: Duration,
        bytes: usize,
        response: Option<&Result<T, Error>>,
    ) {
        self.record(method, started, response.map(|response| response.as_ref().map(|_| bytes)));
    }

    /// Records a request that was abandoned because it took too long.
    pub(crate) fn record_timeout(&self, method: Method, started: Duration) {
        self.record(method, started, None);
    }

    fn record(&self, method: Method, started: Duration, response: Option<Result<usize, &Error>>) {
        let outcome = match response {
            Some(Err(error)) if !is_expected(method, error) => Err(self.diagnose(error)),
            Some(response) => Ok(response.unwrap_or(0)),
            None => Err("request timed out".into()),
        };
        let stats = self.stats();
        let now = self.now();
        stats.latency[method as usize].observe(now.saturating_sub(started));
        if outcome.is_err() {
            count(&stats.errors[method as usize]);
        }
        let activity = match method {
            Method::Put => Activity::Write,
            Method::Get => Activity::Read,
            // No client waits for these.
            Method::List | Method::Delete => return,
        };
        if outcome.is_ok() {
            self.throttle().record_success(method);
        }
        stats.health.lock().record(activity, started..now, outcome);
    }
}

impl Store {
    /// The requests of this process, by method. A file WAL sends none.
    pub fn request_stats(&self) -> Vec<RequestStats> {
        let stats = self.stats();
        let of = |(method, name): (Method, &'static str)| RequestStats {
            method: name,
            errors: stats.errors[method as usize].load(Relaxed),
            hedges: stats.hedges(method),
            latency: stats.latency[method as usize].snapshot(),
        };
        METHODS.map(of).into()
    }

    /// How long the WAL groups of this process took to become durable, including retries.
    pub fn wal_flush_latency(&self) -> HistogramSnapshot {
        self.stats().wal_flushes.snapshot()
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{Fault, Faults, Op};
    use crate::{Kind, Store};
    use headwater_node_env::sim::World;
    use object_store::memory::InMemory;
    use object_store::path::Path;
    use std::sync::Arc;

    #[tokio::test(start_paused = true)]
    async fn requests_and_errors_are_counted_by_method() {
        let faults = Faults::default();
        let path = Path::from("a/object");
        let objects = faults.wrap(Arc::new(InMemory::new()));
        let store = Store::from_object_store(objects, Kind::S3, World::new(1).env("n1"));
        assert_eq!(store.read_object(&path).await.unwrap(), None);
        faults.add(Op::Put, "", Fault::Unavailable, 1);
        faults.add(Op::Put, "", Fault::Hang, 1);
        store.create_object(&path, "first".into()).await.unwrap();
        assert!(store.create_object(&path, "second".into()).await.unwrap().is_some());
        store.list_objects(&Path::from("a")).await.unwrap();
        store.delete_once(&path).await.unwrap();
        let counts = store.request_stats().into_iter().map(|it| (it.method, it.latency.count(), it.errors));
        assert_eq!(Vec::from_iter(counts), [("put", 4, 2), ("get", 2, 0), ("list", 1, 0), ("delete", 1, 0)]);
    }
}
