//! A fault-injecting object store wrapper for tests.
//!
//! Each fault specifies whether the request took effect, because writers must handle both lost requests and
//! lost responses.

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream, StreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// For tests that count requests on a real clock, where a busy machine would cause hedges.
pub fn allow_hedges(store: &crate::Store, is_allowed: bool) {
    store.hedging().is_off.store(!is_allowed, std::sync::atomic::Ordering::Relaxed);
}

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Op {
    /// Create or overwrite.
    Put,
    /// Read.
    Get,
    /// List.
    List,
    /// Delete.
    Delete,
}

/// How a request fails.
#[derive(Clone, Debug)]
pub enum Fault {
    /// 503 without effect.
    Unavailable,
    /// Takes effect, but the response is lost (a connection reset or a 500).
    AnswerLost,
    /// 409 without effect, as when two conditional requests race.
    Conflict,
    /// Takes effect, then responds with 409.
    DoneThenConflict,
    /// Takes effect, then responds with 412.
    DoneThenPrecondition,
    /// 403 without effect.
    Denied,
    /// Quota exceeded, without effect.
    Full,
    /// A disk I/O error (`EIO`).
    Unreadable,
    /// Has no effect and never responds.
    Hang,
    /// Takes effect and never responds.
    DoneThenHang,
    /// Takes effect when the gate opens.
    Late(Gate),
    /// Takes effect immediately and responds when the gate opens.
    AnswerLate(Gate),
    /// The condition of a create is ignored: it overwrites.
    IgnoreCondition,
}

/// Holds requests until it is opened.
#[derive(Clone, Debug)]
pub struct Gate(Arc<Semaphore>);

impl Default for Gate {
    fn default() -> Gate {
        Gate(Arc::new(Semaphore::new(0)))
    }
}

impl Gate {
    /// Lets everything through from now on.
    pub fn open(&self) {
        self.0.close();
    }

    async fn pass(&self) {
        // Closing the semaphore opens the gate.
        let _ = self.0.acquire().await;
    }
}

struct Rule {
    op: Op,
    prefix: String,
    fault: Fault,
    /// The rule fires on every nth matching request.
    every: u64,
    seen: u64,
    left: u64,
}

type Hidden = Box<dyn Fn(&Path) -> bool + Send>;

impl Rule {
    fn fires(&mut self, op: Op, path: &Path) -> bool {
        if self.op != op || self.left == 0 || !path.as_ref().starts_with(&self.prefix) {
            return false;
        }
        self.seen += 1;
        self.seen.is_multiple_of(self.every)
    }
}

#[derive(Default)]
struct Plan {
    delete_requests: u64,
    rules: Vec<Rule>,
    hidden: Option<Hidden>,
    /// The prefix of the objects that are in an archive storage class.
    archived: Option<String>,
    /// The keys in each page of a listing, and the time that it takes.
    pages: Option<(usize, Duration)>,
    asked: BTreeMap<Op, u64>,
    failed: u64,
}

/// The fault rules of a store. Cheap to clone.
#[derive(Clone, Default)]
pub struct Faults(Arc<Mutex<Plan>>);

impl Faults {
    /// All requests so far. Unlike [`Faults::asked`], counts a bulk delete once.
    pub fn requests(&self) -> u64 {
        let others: u64 = [Op::Put, Op::Get, Op::List].map(|op| self.asked(op)).iter().sum();
        others + self.0.lock().delete_requests
    }

    /// Injects `fault` into the next `times` requests that match `op` and `prefix`.
    pub fn add(&self, op: Op, prefix: impl ToString, fault: Fault, times: u64) {
        let prefix = prefix.to_string();
        self.0.lock().rules.push(Rule { op, prefix, fault, every: 1, seen: 0, left: times });
    }

    /// Injects `fault` into one in `every` requests that match `op` and `prefix`, until [`Faults::clear`].
    pub fn one_in(&self, every: u64, op: Op, prefix: impl ToString, fault: Fault) {
        let prefix = prefix.to_string();
        self.0.lock().rules.push(Rule { op, prefix, fault, every, seen: 0, left: u64::MAX });
    }

    /// Removes all faults.
    pub fn clear(&self) {
        let mut plan = self.0.lock();
        plan.rules.clear();
        plan.hidden = None;
        plan.archived = None;
    }

    /// Refuses to read the objects below a prefix, as S3 does for those in Glacier, until [`Faults::clear`].
    pub fn archive(&self, prefix: &str) {
        self.0.lock().archived = Some(prefix.to_owned());
    }

    fn is_archived(&self, path: &Path) -> bool {
        self.0.lock().archived.as_ref().is_some_and(|prefix| path.as_ref().starts_with(prefix))
    }

    /// Omits matching keys from listings.
    pub fn hide(&self, hidden: impl Fn(&Path) -> bool + Send + 'static) {
        self.0.lock().hidden = Some(Box::new(hidden));
    }

    /// Makes each `keys` keys of a listing a request of its own, which takes `latency`.
    pub fn paginate(&self, keys: usize, latency: Duration) {
        self.0.lock().pages = Some((keys, latency));
    }

    /// How many requests of a kind there were.
    pub fn asked(&self, op: Op) -> u64 {
        self.0.lock().asked.get(&op).copied().unwrap_or_default()
    }

    /// Number of faults injected.
    pub fn failed(&self) -> u64 {
        self.0.lock().failed
    }

    /// Wraps a store.
    pub fn wrap(&self, inner: Arc<dyn ObjectStore>) -> Arc<dyn ObjectStore> {
        Arc::new(Faulty { inner, faults: self.clone() })
    }

    fn next(&self, op: Op, path: &Path) -> Option<Fault> {
        let mut plan = self.0.lock();
        *plan.asked.entry(op).or_default() += 1;
        let rule = plan.rules.iter_mut().filter_map(|rule| rule.fires(op, path).then_some(rule)).next()?;
        rule.left -= 1;
        let fault = rule.fault.clone();
        plan.failed += 1;
        Some(fault)
    }
}

struct Faulty {
    inner: Arc<dyn ObjectStore>,
    faults: Faults,
}

type Listed = BoxStream<'static, Result<ObjectMeta>>;

impl Faulty {
    fn listing(&self, prefix: Option<&Path>, objects: Listed) -> Listed {
        let faults = self.faults.clone();
        let objects = objects.filter(move |meta| {
            let plan = faults.0.lock();
            let hidden = plan.hidden.as_ref().zip(meta.as_ref().ok());
            std::future::ready(!hidden.is_some_and(|(hidden, meta)| hidden(&meta.location)))
        });
        let faults = self.faults.clone();
        let prefix = prefix.cloned().unwrap_or_default();
        let respond = move |page: Listed| match faults.next(Op::List, &prefix) {
            Some(_) => stream::iter([Err(generic("503 Slow Down"))]).boxed(),
            None => page,
        };
        let paging = self.faults.0.lock().pages;
        let Some((keys, latency)) = paging else { return respond(objects.boxed()) };
        let pages = objects.chunks(keys).then(move |page| async move {
            #[allow(clippy::disallowed_methods, reason = "tests pause the clock of tokio")]
            tokio::time::sleep(latency).await;
            stream::iter(page).boxed()
        });
        pages.flat_map(respond).boxed()
    }
}

fn generic(text: &'static str) -> Error {
    Error::Generic { store: "faulty", source: text.into() }
}

/// Applies `fault` to a request.
async fn fail<T>(fault: Option<Fault>, path: &Path, request: impl Future<Output = Result<T>>) -> Result<T> {
    let path = path.to_string();
    let Some(fault) = fault else { return request.await };

    match fault {
        Fault::Unavailable => Err(generic("503 Slow Down")),
        Fault::Denied => Err(Error::PermissionDenied { path, source: "403 Forbidden".into() }),
        Fault::Conflict => Err(Error::AlreadyExists { path, source: "409 Conflict".into() }),
        Fault::Full => Err(generic("403 Forbidden: QuotaExceeded")),
        Fault::Unreadable => {
            let source = std::io::Error::from(rustix::io::Errno::IO).into();
            Err(Error::Generic { store: "faulty", source })
        }
        Fault::Hang => std::future::pending().await,
        Fault::Late(gate) => {
            gate.pass().await;
            request.await
        }
        Fault::AnswerLate(gate) => {
            let response = request.await;
            gate.pass().await;
            response
        }
        Fault::IgnoreCondition => request.await,
        Fault::AnswerLost | Fault::DoneThenHang | Fault::DoneThenConflict | Fault::DoneThenPrecondition => {
            request.await?;
            match fault {
                Fault::DoneThenHang => std::future::pending().await,
                Fault::DoneThenConflict => Err(Error::AlreadyExists { path, source: "409 Conflict".into() }),
                Fault::DoneThenPrecondition => {
                    Err(Error::Precondition { path, source: "412 Precondition Failed".into() })
                }
                _ => Err(generic("500 Internal Error")),
            }
        }
    }
}

impl fmt::Display for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Faulty({})", self.inner)
    }
}

impl fmt::Debug for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[async_trait]
impl ObjectStore for Faulty {
    async fn put_opts(&self, path: &Path, payload: PutPayload, mut options: PutOptions) -> Result<PutResult> {
        let fault = self.faults.next(Op::Put, path);
        if matches!(fault, Some(Fault::IgnoreCondition)) {
            options.mode = object_store::PutMode::Overwrite;
        }
        // An in-flight request arrives even if its sender stops waiting.
        let inner = self.inner.clone();
        let to = path.clone();
        let request = async move { inner.put_opts(&to, payload, options).await };
        let path = path.clone();
        tokio::spawn(async move { fail(fault, &path, request).await }).await?
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let fault = self.faults.next(Op::Get, path);
        let is_refused = !options.head && self.faults.is_archived(path);
        let found = fail(fault, path, self.inner.get_opts(path, options)).await?;
        if is_refused {
            let body = "<Error><Code>InvalidObjectState</Code><StorageClass>GLACIER</StorageClass></Error>";
            return Err(Error::PermissionDenied { path: path.to_string(), source: body.into() });
        }
        Ok(found)
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let inner = self.inner.clone();
        let faults = self.faults.clone();
        faults.0.lock().delete_requests += 1;
        let deleted = paths.then(move |path| {
            let inner = inner.clone();
            let faults = faults.clone();
            async move {
                let path = path?;
                let fault = faults.next(Op::Delete, &path);
                let one = stream::iter([Ok(path.clone())]).boxed();
                let request = async { inner.delete_stream(one).next().await.unwrap_or(Ok(path.clone())) };
                fail(fault, &path, request).await
            }
        });
        deleted.boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> Listed {
        self.listing(prefix, self.inner.list(prefix))
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> Listed {
        self.listing(prefix, self.inner.list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}
