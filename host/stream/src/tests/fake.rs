//! A fake cluster: one synchronous metadata state shared by processes that can crash.

use super::super::*;
use crate::Deleter;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt};
use headwater_node_env::BoxFuture;
use headwater_node_env::sim::{Offsets, World};
use headwater_node_metadata::*;
pub(crate) use headwater_node_protocol::limits::READ;
use headwater_node_raft::{NoQuorum, NotArchived, ProposeError, Unavailable};
use headwater_node_store::{Kind, Store, layout};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult,
};
use parking_lot::Mutex;
use std::fmt;
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

/// The metadata and the store that processes share.
pub(crate) struct Cluster {
    world: World,
    state: Mutex<State>,
    view: Mutex<Arc<View>>,
    views: watch::Sender<u64>,
    objects: Arc<InMemory>,
    /// The budget of processes that start from now on.
    pub memory: Mutex<headwater_node_store::MemoryBudget>,
}

/// One process: its session and its streams.
pub(crate) struct Process {
    pub session: Session,
    pub streams: Streams,
    pub log: Arc<FakeLog>,
    pub crash: Arc<Crash>,
}

pub(crate) fn settings() -> Settings {
    Settings {
        idle_close: Duration::from_secs(3600),
        finished_close: Duration::from_secs(3600),
        commit_age: Duration::from_secs(3600),
        wait: Duration::from_secs(10),
        ..Settings::default()
    }
}

impl Cluster {
    pub(crate) fn new() -> Arc<Cluster> {
        let mut state = State::new();
        state.apply(1, &Entry::Upgrade(version::LATEST), &NativePlacement);
        let view = Mutex::new(Arc::new(state.view()));
        Arc::new(Cluster {
            world: World::new(1),
            state: Mutex::new(state),
            view,
            views: watch::Sender::new(0),
            objects: Arc::default(),
            memory: Mutex::default(),
        })
    }

    fn apply(&self, entry: &Entry) -> Vec<Outcome> {
        let mut state = self.state.lock();
        let index = state.index() + 1;
        let outcomes = state.apply(index, entry, &NativePlacement);
        *self.view.lock() = Arc::new(state.view());
        self.views.send_replace(index);
        outcomes
    }

    pub(crate) fn view(&self) -> Arc<View> {
        self.view.lock().clone()
    }

    pub(crate) fn env(&self) -> Env {
        self.world.env("n")
    }

    /// The `Env` of a node.
    pub(crate) fn env_of(&self, node: u64) -> Env {
        self.world.env(&format!("n{node}"))
    }

    /// Skews a node's wall clock.
    pub(crate) fn set_clock(&self, node: u64, off_ms: i64) {
        self.world.set_offsets(&format!("n{node}"), Offsets { wall_ms: off_ms, ..Offsets::default() });
    }

    /// Proposes as an operator would, through another session.
    pub(crate) fn evict(&self, by: &Process, session: Session) {
        let outcome = by.log.now(Command::Evict { session, silent: false });
        assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
    }

    /// Starts a process: registers its session and starts its streams.
    pub(crate) fn start(
        self: &Arc<Self>,
        node: u64,
        epoch: u64,
        settings: Settings,
        crash: Arc<Crash>,
    ) -> Process {
        self.start_with(node, epoch, settings, crash, None)
    }

    /// [`Cluster::start`] with a lease.
    pub(crate) fn start_with(
        self: &Arc<Self>,
        node: u64,
        epoch: u64,
        settings: Settings,
        crash: Arc<Crash>,
        lease: Option<Arc<dyn Lease>>,
    ) -> Process {
        let session = Session { node: NodeId(node), epoch: Epoch(epoch) };
        let nonce = u128::from(epoch) + (u128::from(node) << 64);
        let info = NodeInfo {
            address: format!("http://n{node}"),
            slots: 1,
            labels: Default::default(),
            engine: Digest([0; 32]),
            protocol: version::to_protocol(self.view().version()).into(),
            wal: WalFormat::Objects,
            lock: LockIdentity { boot: "b".into(), device: 1, inode: node },
            evict_after: Duration::from_secs(5),
        };
        let outcomes = self.apply(&Entry::Register(Register {
            session,
            nonce,
            continues: None,
            info,
            added: Default::default(),
        }));
        assert!(matches!(outcomes[..], [Outcome::Applied(_)]), "{outcomes:?}");

        let log = Arc::new(FakeLog {
            cluster: self.clone(),
            session,
            number: AtomicU64::new(0),
            crash: crash.clone(),
            quorum: AtomicBool::new(true),
            lose_answers: AtomicI64::new(0),
            keep_open: Mutex::default(),
            behind: Mutex::default(),
            waiting: AtomicU64::new(0),
            most: AtomicU64::new(0),
            ended: watch::Sender::new(None),
        });

        let objects = Arc::new(Mortal { inner: self.objects.clone(), crash: crash.clone() });
        let store = Store::from_object_store(objects, Kind::Memory, self.env_of(node));
        let store = store.with_memory(*self.memory.lock());
        let streams = Streams::spawn(
            Parts {
                log: log.clone(),
                ledger: Arc::new(crate::quota::Ledger::new(log.clone())),
                cache: BlockCache::new(&store, 1 << 20, 1 << 16),
                deleter: unarchived_deleter(log.clone(), &store),
                stores: store.into(),
                session,
                nonce,
                env: self.env_of(node),
                lease,
            },
            settings,
        );
        Process { session, streams, log, crash }
    }

    /// Claims the store for a cluster, as a starting node does.
    pub(crate) async fn claim(&self) {
        let store = Store::from_object_store(self.objects.clone(), Kind::Memory, self.env());
        store.claim_cluster(1).await.expect("claimed");
    }

    /// Overwrites an object with something else.
    pub(crate) async fn spoil(&self, key: &str) {
        let spoiled = self.objects.put_opts(&Path::from(key), "spoiled".into(), PutOptions::default()).await;
        spoiled.expect("memory");
    }

    /// Changes the last byte of an object.
    pub(crate) async fn damage(&self, key: &str) {
        self.damage_at(key, None).await;
    }

    /// Changes a byte of an object.
    pub(crate) async fn damage_at(&self, key: &str, offset: Option<u64>) {
        let path = Path::from(key);
        let object = self
            .objects
            .get_opts(&path, GetOptions::default())
            .await
            .expect("memory")
            .bytes()
            .await
            .expect("memory");
        let mut object = object.to_vec();
        let at = offset.map_or(object.len() - 1, |offset| offset as usize);
        object[at] ^= 1;
        self.objects.put_opts(&path, object.into(), PutOptions::default()).await.expect("memory");
    }

    /// Deletes an object.
    pub(crate) async fn lose(&self, key: &Path) {
        self.objects.delete(key).await.expect("memory");
    }

    /// Every key in the store.
    pub(crate) async fn keys(&self) -> Vec<String> {
        let all: Vec<_> = self.objects.list(None).collect().await;
        all.into_iter().map(|meta| meta.expect("memory").location.to_string()).collect()
    }
}

/// A process's handle to the metadata log.
pub(crate) struct FakeLog {
    cluster: Arc<Cluster>,
    session: Session,
    number: AtomicU64,
    crash: Arc<Crash>,
    pub quorum: AtomicBool,
    /// Number of proposals that apply but lose their response.
    pub lose_answers: AtomicI64,
    /// A stream that the next recovery batch fails to release.
    pub keep_open: Mutex<Option<StreamId>>,
    /// The view that this process is stuck at.
    behind: Mutex<Option<Arc<View>>>,
    /// Current and peak proposals in flight.
    waiting: AtomicU64,
    pub most: AtomicU64,
    ended: watch::Sender<Option<RetiredBy>>,
}

impl FakeLog {
    /// Proposes and applies immediately.
    pub(crate) fn now(&self, command: Command) -> Outcome {
        let number = self.number.fetch_add(1, Ordering::SeqCst) + 1;
        let batch = Batch { session: self.session, number, at_ms: 0, commands: vec![command] };
        self.cluster.apply(&Entry::Batch(batch)).remove(0)
    }

    fn keeping_open(&self, mut command: Command) -> Command {
        if let Command::RecoverSession { streams, last, .. } = &mut command
            && let Some(stream) = self.keep_open.lock().take()
        {
            streams.retain(|found| found.run.stream != stream);
            *last = false;
        }
        command
    }

    /// Freezes the process's view.
    pub(crate) fn lag(&self) {
        *self.behind.lock() = Some(self.cluster.view());
    }

    /// The process learns that its session has ended.
    pub(crate) fn hear(&self, why: RetiredBy) {
        self.ended.send_replace(Some(why));
    }
}

impl Log for FakeLog {
    fn view(&self) -> Arc<View> {
        self.behind.lock().clone().unwrap_or_else(|| self.cluster.view())
    }

    fn reached(&self) -> Option<LogPoint> {
        Some(LogPoint { term: 1, index: self.view().index() })
    }

    fn views(&self) -> watch::Receiver<u64> {
        self.cluster.views.subscribe()
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        let waiting = self.waiting.fetch_add(1, Ordering::SeqCst) + 1;
        self.most.fetch_max(waiting, Ordering::SeqCst);
        Box::pin(self.crash.run(async move {
            tokio::task::yield_now().await;
            self.waiting.fetch_sub(1, Ordering::SeqCst);
            if !self.quorum.load(Ordering::SeqCst) {
                return Err(ProposeError::Unavailable("no leader".into()));
            }
            let outcome = self.now(self.keeping_open(command));
            if self.lose_answers.fetch_sub(1, Ordering::SeqCst) > 0 {
                return Err(ProposeError::Unknown);
            }
            Ok(outcome)
        }))
    }

    fn barrier(&self) -> BoxFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.crash.run(async move {
            tokio::task::yield_now().await;
            if self.behind.lock().is_some() {
                return std::future::pending().await;
            }
            match self.quorum.load(Ordering::SeqCst) {
                true => Ok(()),
                false => Err(Unavailable("no leader".into())),
            }
        }))
    }

    fn session_end(&self) -> watch::Receiver<Option<RetiredBy>> {
        self.ended.subscribe()
    }

    fn archive(&self, _: u64) -> BoxFuture<'_, Result<(), NotArchived>> {
        Box::pin(async { Ok(()) })
    }

    fn make_restorable(&self, index: u64) -> BoxFuture<'_, Result<(), NotArchived>> {
        self.archive(index)
    }

    fn archive_creation(&self, _: StreamId, _: Session) -> BoxFuture<'_, Result<(), NotArchived>> {
        self.archive_observable()
    }

    fn archive_later(&self, _: u64) {}

    fn archive_observable(&self) -> BoxFuture<'_, Result<(), NotArchived>> {
        self.archive(self.view().index())
    }

    fn is_archived(&self, _: StreamId) -> bool {
        false
    }

    fn no_quorum(&self) -> Option<NoQuorum> {
        None
    }

    fn unreachable_for(&self, _: Session) -> Option<Duration> {
        None
    }

    fn is_cut_off(&self) -> bool {
        false
    }

    fn holds_generation(&self) -> bool {
        true
    }
}

/// A deleter for a store without an archive.
pub(crate) fn unarchived_deleter(log: Arc<dyn Log>, store: &Store) -> Deleter {
    Deleter::new(log, store.clone(), |_| Box::pin(async { Ok(()) }))
}

/// Crashes a process at its nth external request, before or after the request takes effect.
pub(crate) struct Crash {
    left: AtomicI64,
    done: bool,
    dead: watch::Sender<bool>,
    /// Milliseconds that each request takes.
    pub slow: AtomicU64,
    /// Data object uploads hang.
    pub no_data: AtomicBool,
    /// An existing object whose reads all fail.
    pub unreadable: Mutex<Option<Path>>,
}

impl Crash {
    pub(crate) fn never() -> Arc<Crash> {
        Crash::at(i64::MAX, false)
    }

    pub(crate) fn at(request: i64, done: bool) -> Arc<Crash> {
        Arc::new(Crash {
            left: AtomicI64::new(request),
            done,
            dead: watch::Sender::new(false),
            slow: AtomicU64::new(0),
            no_data: AtomicBool::new(false),
            unreadable: Mutex::default(),
        })
    }

    /// Dies at the n-th request from now on.
    pub(crate) fn die_after(&self, requests: i64) {
        self.left.store(requests - 1, Ordering::SeqCst);
    }

    /// Dies now.
    pub(crate) fn now(&self) {
        self.left.store(0, Ordering::SeqCst);
        self.dead.send_replace(true);
    }

    pub(crate) async fn died(&self) {
        let _ = self.dead.subscribe().wait_for(|dead| *dead).await;
    }

    pub(crate) fn requests_left(&self) -> i64 {
        self.left.load(Ordering::SeqCst)
    }

    async fn run<T>(&self, request: impl Future<Output = T>) -> T {
        // Requests have different latencies, so that they are reordered.
        let nth = self.left.load(Ordering::SeqCst).unsigned_abs();
        let slow = self.slow.load(Ordering::SeqCst);
        super::pause(Duration::from_millis(slow + (nth.wrapping_mul(0x9e37_79b9) >> 16 & 3))).await;
        match self.left.fetch_sub(1, Ordering::SeqCst) {
            left if left > 0 => return request.await,
            0 if self.done => drop(request.await),
            _ => {}
        }
        self.dead.send_replace(true);
        std::future::pending().await
    }
}

struct Mortal {
    inner: Arc<InMemory>,
    crash: Arc<Crash>,
}

impl fmt::Debug for Mortal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Mortal")
    }
}

impl fmt::Display for Mortal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Mortal")
    }
}

#[async_trait]
impl ObjectStore for Mortal {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> object_store::Result<PutResult> {
        if self.crash.no_data.load(Ordering::SeqCst) && layout::parse_data(path).is_some() {
            return std::future::pending().await;
        }
        self.crash.run(self.inner.put_opts(path, payload, options)).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> object_store::Result<Box<dyn MultipartUpload>> {
        self.crash.run(self.inner.put_multipart_opts(path, options)).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> object_store::Result<GetResult> {
        if self.crash.unreadable.lock().as_ref() == Some(path) {
            let path = path.to_string();
            return Err(object_store::Error::PermissionDenied { path, source: "403 Forbidden".into() });
        }
        self.crash.run(self.inner.get_opts(path, options)).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, object_store::Result<Path>>,
    ) -> BoxStream<'static, object_store::Result<Path>> {
        let inner = self.inner.clone();
        let crash = self.crash.clone();
        let deleted = paths.then(move |path| {
            let inner = inner.clone();
            let crash = crash.clone();
            async move {
                let path = path?;
                let one = futures_util::stream::iter([Ok(path.clone())]).boxed();
                crash.run(async { inner.delete_stream(one).next().await.unwrap_or(Ok(path.clone())) }).await
            }
        });
        deleted.boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> object_store::Result<ListResult> {
        self.crash.run(self.inner.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> object_store::Result<()> {
        self.crash.run(self.inner.copy_opts(from, to, options)).await
    }
}

pub(crate) fn create(name: &str, body: &'static str) -> Create {
    Create {
        name: name.into(),
        content_type: "text/plain".into(),
        expiry: Expiry::Never,
        eof: false,
        body: Bytes::from_static(body.as_bytes()),
        fork: None,
        retention: Retention::default(),
        closing: CloseOptions::default(),
        must_exist: false,
    }
}

pub(crate) fn text(body: &str) -> Append {
    Append {
        content_type: Some("text/plain".into()),
        body: Ok(Bytes::copy_from_slice(body.as_bytes())),
        eof: false,
        producer: None,
        seq: None,
        expected: None,
        enforcement: quota::Enforcement::Enforced,
        close_reason: None,
    }
}

/// A request to fork `source`, for [`Process::create`].
pub(crate) fn forked(name: &str, source: &str, at: ReadFrom) -> Create {
    let from = ForkFrom { source: source.into(), id: None, at, past: 0, inherits_content_type: true };
    Create { fork: Some(from), ..create(name, "") }
}

/// Reads a whole response body.
pub(crate) async fn bytes_of(read: Read) -> Result<String, StreamError> {
    let mut body = read.body;
    let mut all = Vec::new();
    while let Some(piece) = body.next().await {
        all.extend_from_slice(&piece?);
    }
    Ok(String::from_utf8(all).expect("tests write text"))
}

impl Process {
    /// Creates a stream. The source of a fork is resolved by name.
    pub(crate) async fn create(&self, mut create: Create) -> Result<Created, StreamError> {
        if let Some(from) = &mut create.fork {
            from.id = self.log.view().stream_by_name(&from.source).map(|source| source.id);
        }
        self.streams.create(create).await
    }

    /// Creates a stream that must be new.
    pub(crate) async fn new_stream(&self, name: &str, body: &'static str) -> StreamId {
        match self.streams.create(create(name, body)).await {
            Ok(Created::New(info)) => info.id,
            other => panic!("{other:?}"),
        }
    }

    /// Forks `source` at its tail. The fork must be new.
    pub(crate) async fn new_fork(&self, name: &str, source: &str) -> StreamId {
        match self.create(forked(name, source, ReadFrom::Now)).await {
            Ok(Created::New(info)) => info.id,
            other => panic!("{other:?}"),
        }
    }

    /// Sets a node's slots. With 0, the other node of a pair reopens every released stream.
    pub(crate) fn set_slots(&self, node: u64, slots: u32) {
        self.log.now(Command::SetNode {
            node: NodeId(node),
            slots: Some(slots),
            labels: None,
            draining: None,
        });
    }

    /// Appends text and expects success.
    pub(crate) async fn put(&self, id: StreamId, body: &str) -> Position {
        self.streams.append(id, text(body), &|| {}).await.expect("an append").tail
    }

    /// Everything in the stream.
    pub(crate) async fn all(&self, id: StreamId) -> String {
        let mut from = ReadFrom::Start;
        let mut all = String::new();
        loop {
            let read = self.streams.read(id, from, READ).await.expect("a read");
            from = ReadFrom::At(read.next);
            let done = read.up_to_date;
            all.push_str(&bytes_of(read).await.expect("its bytes"));
            if done {
                return all;
            }
        }
    }
}
