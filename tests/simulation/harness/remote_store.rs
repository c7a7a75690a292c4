//! A process's connection to the object store: adds latency and records requests in the trace.

use super::executor::ProcessState;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use headwater_harness::chaos::Random;
use headwater_node_env::sim::World;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};

/// The state of a node's link to the stores.
#[derive(Clone, Default)]
pub struct StoreLink {
    pub delay: Duration,
    /// Requests wait until the link is back.
    pub is_cut: bool,
    /// Limits the requests that are served at a time.
    pub slots: Option<Arc<Semaphore>>,
    /// Adds the latencies and errors of [`realistic_latency`].
    pub is_realistic: bool,
}

/// The assumed profile of a real bucket: log-normal with a median of 60 ms and a p99 of 250 ms, 0.1 % stragglers of
/// 2 to 5 s, and 0.05 % errors, for which this returns `None`.
fn realistic_latency(random: &mut Random) -> Option<Duration> {
    const STEPS: u64 = 1 << 32;
    const P99_DEVIATIONS: f64 = 2.326;
    let mut uniform = || (random.below(STEPS) + 1) as f64 / STEPS as f64;
    let millis = match uniform() {
        ..0.0005 => return None,
        ..0.0015 => 2_000.0 + 3_000.0 * uniform(),
        _ => {
            let normal = (-2.0 * uniform().ln()).sqrt() * (std::f64::consts::TAU * uniform()).cos();
            60.0 * (250.0_f64 / 60.0).powf(normal / P99_DEVIATIONS)
        }
    };
    Some(Duration::from_millis(millis as u64))
}

#[derive(Clone)]
pub struct RemoteStore {
    pub inner: Arc<dyn ObjectStore>,
    pub world: World,
    pub machine: String,
    pub process: Arc<ProcessState>,
    /// Requests run here, so that one in flight still arrives after its sender is killed or paused.
    pub main_runtime: Handle,
    pub link: watch::Sender<StoreLink>,
    pub base_latency: Duration,
    pub max_latency_ms: u64,
    pub random: Arc<Mutex<Random>>,
}

impl RemoteStore {
    pub(super) async fn send<T: Send + 'static>(
        self,
        name: String,
        body: Bytes,
        request: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        if self.process.has_exited() {
            return std::future::pending().await;
        }
        let latency = Duration::from_millis(self.random.lock().unwrap().below(self.max_latency_ms + 1));
        let exchange = async move {
            let link = self.link.subscribe().wait_for(|link| !link.is_cut).await.unwrap().clone();
            let _slot = OptionFuture::from(link.slots.map(Semaphore::acquire_owned)).await;
            let tail = match link.is_realistic {
                true => realistic_latency(&mut self.random.lock().unwrap()),
                false => Some(Duration::ZERO),
            };
            let unavailable =
                || object_store::Error::Generic { store: "remote", source: "503 Slow Down".into() };
            let latency = self.base_latency + latency + link.delay + tail.ok_or_else(unavailable)?;
            if !latency.is_zero() {
                tokio::time::sleep(latency).await;
            }
            self.world.record(format_args!("store {} {name}", self.machine), &body);
            let response = request.await;
            self.world.record(format_args!("store {} {name} ok={}", self.machine, response.is_ok()), &[]);
            response
        };
        self.main_runtime.spawn(exchange).await?
    }

    /// Sends a request whose response is a stream. The items that are ready together form one response.
    fn stream<T: Send + 'static>(
        &self,
        name: String,
        items: BoxStream<'static, Result<T>>,
    ) -> BoxStream<'static, Result<T>> {
        let this = self.clone();
        let responses = stream::try_unfold(Some(items.fuse()), move |items| {
            let request =
                items.map(|items| this.clone().send(name.clone(), Bytes::new(), ready_items(items).map(Ok)));
            async move {
                let response = OptionFuture::from(request).await.transpose()?;
                Ok::<_, object_store::Error>(response.map(|(ready, rest)| (stream::iter(ready), rest)))
            }
        });
        responses.try_flatten().boxed()
    }
}

/// Waits for an item, and returns it with all others that are ready. Also returns the stream unless it has ended.
async fn ready_items<S: Stream + Unpin>(mut items: S) -> (Vec<S::Item>, Option<S>) {
    let mut ready = Vec::from_iter(items.next().await);
    loop {
        match items.next().now_or_never() {
            Some(Some(item)) => ready.push(item),
            Some(None) => return (ready, None),
            None => return (ready, Some(items)),
        }
    }
}

#[async_trait]
impl ObjectStore for RemoteStore {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let (name, body) = (format!("put {path}"), payload.clone().into());
        let (inner, path) = (self.inner.clone(), path.clone());
        self.clone().send(name, body, async move { inner.put_opts(&path, payload, options).await }).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let name = format!("get {path} {:?}", options.range);
        let (inner, path) = (self.inner.clone(), path.clone());
        self.clone().send(name, Bytes::new(), async move { inner.get_opts(&path, options).await }).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let (world, machine) = (self.world.clone(), self.machine.clone());
        let paths =
            paths.inspect_ok(move |path| world.record(format_args!("store {machine} delete {path}"), &[]));
        self.stream("delete".to_owned(), self.inner.delete_stream(paths.boxed()))
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.stream(format!("list {}", prefix.map_or("", Path::as_ref)), self.inner.list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.stream(format!("list after {offset}"), self.inner.list_with_offset(prefix, offset))
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(path, options).await
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}

impl fmt::Display for RemoteStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Remote({})", self.inner)
    }
}

impl fmt::Debug for RemoteStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
