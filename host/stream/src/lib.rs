//! The streams that a session serves, independent of HTTP.
//!
//! Invariants: a byte is readable and acknowledged only once it is durable in the session's WAL, and only the
//! session that has a stream open assigns positions in it.
//!
//! - [`Streams`] is the entry point, and [`api`] has its request and response types
//! - `write`: append admission, producer state and commits to data objects
//! - `read`: catch-up reads, live reads and freshness checks
//! - `lifecycle`: create, fork, acquire, release, expire, delete and recover
//! - `closing`: closes streams whose writers have gone silent
//! - `maintenance`: compaction, relocation, retention, erasure and orphan cleanup
//! - `deleter`: the checks that precede every deletion from the store
//! - `losses`: committed data that the store has lost
//! - `age`: the timestamps that retention relies on
//! - `open`, `registry`, `usage`, `load`: the in-memory state of open streams
//! - [`quota`], `meter`: limits and counts of traffic, by prefix
//! - `traffic`: rates per stream, for policies and `headwater top`
//! - [`log`]: the interface to the replicated metadata

#![warn(unreachable_pub)]

mod age;
pub mod api;
mod closing;
mod counters;
mod deleter;
mod lifecycle;
mod load;
pub mod log;
mod losses;
mod maintenance;
mod meter;
mod open;
pub mod quota;
mod read;
mod registry;
mod settings;
mod traffic;
mod usage;
mod write;

pub use api::*;
pub use counters::{CounterSnapshot, Counters};
pub use deleter::Deleter;
pub use lifecycle::expiry::is_renewed_by_reads;
pub use lifecycle::place::should_reopen_here;
pub use lifecycle::recover;
pub(crate) use lifecycle::recover::RecoverError;
pub use lifecycle::recover::Recovery;
pub use lifecycle::release::TransferOutcome;
pub use lifecycle::step::{has_to_be_placed, may_revive};
pub use load::StreamLoad;
pub use log::Log;
pub use losses::LostData;
pub use maintenance::planner::Planner as CompactionPlanner;
pub use maintenance::{erase, relocate};
pub use read::attached::{Attachment, NewBytes};
pub use read::freshness::Lease;
pub use read::history::{HistoryError, Selection};
pub use settings::Settings;
pub use traffic::{CountedRead, CountedReader, Flow, FlowKey, ReadFlow, TRAFFIC_WINDOW};
pub use write::uncommitted::DurableEnd;
pub use write::{checkpoint, tail};

use headwater_node_env::task::spawn_critical;
use headwater_node_env::{BoxFuture, Env, add};
use headwater_node_metadata::decision::PlacementCause;
use headwater_node_metadata::{Digest, Interest, NodeId, Position, Session, StreamId};
use headwater_node_store::cache::BlockCache;
use headwater_node_store::object::{CheckpointReader, Keys};
use headwater_node_store::tail::TailBudget;
use headwater_node_store::{Budget, Stores, Wal, WalError};
use lifecycle::acquire::Openers;
use lifecycle::evict::Evictor;
use lifecycle::idle::IdleRelease;
use load::LoadSample;
use losses::Losses;
use maintenance::Maintenance;
use maintenance::orphans::OrphanCandidates;
use open::Ended;
use parking_lot::Mutex;
use read::freshness::NextBarrier;
use registry::Registry;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use write::large::Uploader;
use write::schedule::CommitSignal;

/// How long a commit waits for cluster time before using the local clock.
const CLOCK_SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// The streams of one session. Cheap to clone.
#[derive(Clone)]
pub struct Streams {
    inner: Arc<Inner>,
    maintenance: Arc<Maintenance>,
    idle: Arc<IdleRelease>,
}

/// State shared by requests and background tasks.
struct Inner {
    log: Arc<dyn Log>,
    stores: Stores,
    deleter: Deleter,
    cache: BlockCache,
    checkpoints: CheckpointReader,
    losses: Arc<Losses>,
    bookmarks: Arc<read::pages::Bookmarks>,
    wal: Wal,
    keys: Arc<Keys>,
    uploader: Option<Uploader>,
    session: Session,
    env: Env,
    settings: Settings,
    lease: Option<Arc<dyn Lease>>,
    next_barrier: NextBarrier,
    registry: Arc<Registry>,
    ledger: Arc<quota::Ledger>,
    reads: Arc<traffic::Table>,
    openers: Openers,
    closer: closing::Closer,
    recoveries: recover::progress::Recoveries,
    /// Earliest monotonic time at which another stream may be released for failing to load.
    next_unloadable_release: Mutex<Duration>,
    evictor: Evictor,
    orphans: OrphanCandidates,
    tails: Arc<TailBudget>,
    /// Bytes that are logged and not committed.
    memory: Budget,
    /// Keeps commits sequential, because an erasure commits too.
    commit_lock: tokio::sync::Mutex<()>,
    signal: Arc<CommitSignal>,
    counters: Arc<Counters>,
    load_sample: Mutex<LoadSample>,
    /// Set when the session ends. All further requests fail.
    ended: watch::Sender<bool>,
    /// Set on graceful shutdown. No more streams are opened.
    stopping: watch::Sender<bool>,
}

/// The dependencies of [`Streams`].
pub struct Parts {
    /// The replicated metadata, with the session registered.
    pub log: Arc<dyn Log>,
    /// The shared store and the WAL store.
    pub stores: Stores,
    /// Guards deletions from them.
    pub deleter: Deleter,
    /// Blocks of data objects in memory.
    pub cache: BlockCache,
    /// The node's counters for quotas.
    pub ledger: Arc<quota::Ledger>,
    /// The registered session.
    pub session: Session,
    /// The nonce that it registered with.
    pub nonce: u128,
    /// The clock, network and disk.
    pub env: Env,
    /// The session's lease. Without one, every freshness check needs a round trip.
    pub lease: Option<Arc<dyn Lease>>,
}

impl Streams {
    /// Starts the session's write-ahead log and background tasks. Call once per session, after registering it.
    pub fn spawn(parts: Parts, settings: Settings) -> Streams {
        let Parts { log, stores, deleter, cache, ledger, session, nonce, env, lease } = parts;
        let signal = Arc::new(CommitSignal::default());
        let flows = if settings.traffic_stats { traffic::TABLE_CAPACITY } else { 0 };
        let registry = Arc::new(Registry::new(signal.clone(), traffic::Table::new(flows)));
        let wal = Wal::spawn(stores.wal(), session, nonce, settings.wal.clone(), registry.clone());
        let counters = Arc::<Counters>::default();
        let keys = Arc::new(Keys::new(session, nonce));
        let orphans = OrphanCandidates::default();

        let inner = Arc::new(Inner {
            losses: Arc::new(Losses::new(log.clone(), &stores.main, counters.clone())),
            bookmarks: read::pages::Bookmarks::new(env.clone()),
            ledger,
            reads: Arc::new(traffic::Table::new(flows)),
            closer: closing::Closer::new(env.clock.monotonic(), log.view().index()),
            log,
            cache,
            checkpoints: CheckpointReader::new(&stores.main),
            wal,
            uploader: Uploader::new(&stores, &keys, &orphans, &settings),
            keys,
            session,
            env,
            lease,
            next_barrier: NextBarrier::default(),
            registry,
            openers: Openers::default(),
            recoveries: Default::default(),
            next_unloadable_release: Mutex::default(),
            evictor: Evictor::default(),
            orphans,
            tails: TailBudget::new(settings.tail_bytes),
            memory: Budget::new(settings.uncommitted_bytes),
            commit_lock: Default::default(),
            signal,
            counters,
            load_sample: Mutex::default(),
            ended: watch::Sender::new(false),
            stopping: watch::Sender::new(false),
            stores,
            deleter,
            settings,
        });
        let maintenance = Arc::new(Maintenance::new(inner.clone()));
        let idle = Arc::new(IdleRelease::new(inner.clone()));

        spawn_critical("stream-session", inner.clone().watch_session());
        spawn_critical("commit", inner.clone().commit_loop());
        spawn_critical("quotas", inner.clone().quota_loop());
        spawn_critical("idle-release", idle.clone().run());
        spawn_critical("close-timers", inner.clone().closing_loop());
        spawn_critical("compaction", maintenance.clone().compact_loop());
        spawn_critical("orphan-cleanup", maintenance.clone().orphan_loop());
        spawn_critical("open-ahead", inner.clone().open_ahead_loop());
        Streams { inner, maintenance, idle }
    }

    /// Whether the shared store has recently rejected a write for lack of space.
    pub fn is_store_full(&self) -> bool {
        self.inner.stores.main.is_full()
    }

    /// Registers a stream, or finds it with the same configuration.
    pub fn create(&self, create: Create) -> BoxFuture<'_, Result<Created, StreamError>> {
        Box::pin(self.inner.create(create))
    }

    /// Appends a record and waits until it is durable.
    ///
    /// `placed` is called once the record has its place in the stream and in the WAL, before it is durable.
    pub fn append<'a>(
        &'a self,
        stream: StreamId,
        append: Append,
        placed: &'a (dyn Fn() + Sync),
    ) -> impl Future<Output = Result<Appended, StreamError>> {
        self.inner.append(stream, append, placed)
    }

    /// Returns the stream's current state without renewing its TTL.
    pub async fn info(&self, stream: StreamId) -> Result<Info, StreamError> {
        self.inner.info(stream).await
    }

    /// Like [`Streams::info`], but does not reset the idle timer either. For monitoring.
    pub async fn look(&self, stream: StreamId) -> Result<Info, StreamError> {
        self.inner.inspect(stream).await
    }

    /// Reads about `limit` available bytes, ending at an append or run boundary.
    pub async fn read(&self, stream: StreamId, from: ReadFrom, limit: u64) -> Result<Read, StreamError> {
        self.inner.read(stream, from, limit).await
    }

    /// Like [`Streams::read`], for a reader that will go on to follow the stream.
    pub fn read_live(
        &self,
        stream: StreamId,
        from: ReadFrom,
        limit: u64,
    ) -> BoxFuture<'_, Result<Read, StreamError>> {
        Box::pin(self.inner.read_live(stream, from, limit))
    }

    /// Reads from a position, waiting up to `wait` for data or closure. On timeout the result is empty and up
    /// to date.
    pub async fn follow(
        &self,
        stream: StreamId,
        from: Position,
        limit: u64,
        wait: Duration,
    ) -> Result<Read, StreamError> {
        self.inner.follow(stream, from, limit, wait).await
    }

    /// A cheaper way to follow a stream, if it is open on this node.
    pub fn attach(&self, stream: StreamId) -> Option<Attachment> {
        Attachment::new(&self.inner, stream)
    }

    /// Deletes the data before `start`, a position in the offset lineage `lineage`. Returns the first retained
    /// position.
    pub fn trim(
        &self,
        stream: StreamId,
        lineage: StreamId,
        start: Position,
    ) -> BoxFuture<'_, Result<Position, StreamError>> {
        Box::pin(self.maintenance.trim(stream, lineage, start))
    }

    /// Deletes the stream. With a `tail`, it fails with `NotExpected` unless the stream ends there.
    pub fn delete(&self, stream: StreamId, tail: Option<Position>) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(self.inner.delete(stream, tail))
    }

    /// Requests placement. Returns the chosen node and the deciding policy if a choice was made, or `Moved`
    /// if the stream was already on another node. The only candidate also opens a new stream.
    /// The policy is told the `cause` of a first use.
    pub fn place(
        &self,
        stream: StreamId,
        cause: PlacementCause,
    ) -> BoxFuture<'_, Result<Option<(NodeId, Digest)>, StreamError>> {
        Box::pin(self.inner.place(stream, cause))
    }

    /// Opens the stream locally, or fails with `Moved` naming its owner.
    pub async fn open(&self, stream: StreamId) -> Result<(), StreamError> {
        self.inner.open(stream).await.map(drop)
    }

    /// Flushes and releases the stream. Does nothing if it is not open locally.
    pub fn release(&self, stream: StreamId) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(self.inner.release(stream))
    }

    /// Flushes and releases a stream with a pending transfer. If the transfer is cancelled first, the stream
    /// resumes.
    pub fn hand_over(&self, stream: StreamId) -> BoxFuture<'_, Result<TransferOutcome, StreamError>> {
        Box::pin(self.inner.hand_over(stream))
    }

    /// Releases some of the least recently used streams soon, because a node is low on memory.
    pub fn release_idle(&self) {
        self.idle.request_memory();
    }

    /// Whether this session serves the stream at the moment.
    pub fn is_open(&self, stream: StreamId) -> bool {
        self.inner.registry.contains(stream)
    }

    /// How many streams are open.
    pub fn open_count(&self) -> usize {
        self.inner.registry.len()
    }

    /// Recovers a retired session: seals its WAL, commits the records and releases its streams.
    pub fn recover(&self, retired: Session) -> BoxFuture<'_, Result<Recovery, RecoverError>> {
        Box::pin(self.inner.recover(retired))
    }

    /// The sessions that are being recovered here, with the time since each recovery last advanced.
    pub fn recoveries(&self) -> std::collections::BTreeMap<Session, Duration> {
        self.inner.recoveries()
    }

    /// Shuts down gracefully: stops opening streams, flushes and releases all open ones, and stops the WAL.
    /// Returns false if `limit` expires, leaving the rest to recovery.
    pub fn shutdown(&self, limit: Duration) -> BoxFuture<'_, bool> {
        Box::pin(self.inner.shutdown(limit))
    }

    /// Stops opening streams, and commits and releases those of a session whose WAL was removed. Waits for the store
    /// and a quorum until the session ends.
    pub fn rescue(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.inner.rescue())
    }

    /// Starts to commit the durable records without waiting for a trigger.
    pub fn request_commit(&self) {
        self.inner.signal.request();
    }

    /// Deletes one batch of expired streams that are not open, and returns the batch size. One node suffices,
    /// but concurrent sweeps are safe.
    pub fn sweep(&self) -> BoxFuture<'_, Result<usize, StreamError>> {
        Box::pin(self.maintenance.sweep())
    }

    /// Drops some of the runs that large trims and deletions have left. Returns false if there are none.
    pub fn drop_runs(&self) -> BoxFuture<'_, Result<bool, StreamError>> {
        Box::pin(self.maintenance.drop_runs())
    }

    /// Trims one batch of streams to their retention limits. Returns the batch size, or 0 at the end of a
    /// pass. One node suffices, but concurrent passes are safe.
    pub fn trim_overdue(&self) -> BoxFuture<'_, Result<usize, StreamError>> {
        Box::pin(self.maintenance.trim_overdue())
    }

    /// Lists open streams with durable but uncommitted records. Every acknowledged append is either covered
    /// here or committed.
    pub fn ahead(&self) -> Vec<DurableEnd> {
        self.inner.registry.ahead.list()
    }

    /// Like [`Streams::ahead`], restricted to streams that match `interest`.
    pub fn ahead_of(&self, interest: &Interest) -> Vec<DurableEnd> {
        self.inner.registry.ahead.followed(&self.inner.log.view(), interest)
    }

    /// Resolves once a record has become durable since the previous notification. Supports one listener.
    pub async fn news(&self) {
        self.inner.registry.ahead.changed().await;
    }

    /// The session.
    pub fn session(&self) -> Session {
        self.inner.session
    }

    /// Becomes true when the metadata log or the WAL reports that the session has ended.
    pub fn over(&self) -> watch::Receiver<bool> {
        self.inner.ended.subscribe()
    }

    /// The write-ahead log.
    pub fn wal(&self) -> &Wal {
        &self.inner.wal
    }

    /// The key allocator for this session's data objects.
    pub fn keys(&self) -> &Keys {
        &self.inner.keys
    }

    /// Returns a snapshot of the counters.
    pub fn counters(&self) -> CounterSnapshot {
        self.inner.counters.snapshot()
    }
}

impl Inner {
    /// This node.
    fn me(&self) -> NodeId {
        self.session.node
    }

    /// Fails once the session is over.
    fn check_session(&self) -> Result<(), StreamError> {
        if *self.ended.borrow() { Err(StreamError::Fenced) } else { Ok(()) }
    }

    /// Resolves when the session has ended or is stopping.
    async fn stopped(&self) {
        let mut ended = self.ended.subscribe();
        let mut stopping = self.stopping.subscribe();
        tokio::select! {
            biased;
            _ = ended.wait_for(|ended| *ended) => {}
            _ = stopping.wait_for(|stopping| *stopping) => {}
        }
    }

    /// Cluster time, or the local clock while that is unknown. Must not be used to decide expiry.
    fn wall_ms(&self) -> u64 {
        self.latest_ms().unwrap_or_else(|| self.env.clock.wall_ms())
    }

    /// Waits for cluster time. For timestamps that other nodes evaluate.
    async fn wait_cluster_ms(&self, deadline: Duration) -> Result<u64, StreamError> {
        loop {
            if let Some(now_ms) = self.latest_ms() {
                return Ok(now_ms);
            }
            self.check_session()?;
            if self.remaining(deadline).is_zero() {
                return Err(StreamError::unavailable("cluster time is not synchronized yet"));
            }
            self.env.clock.sleep(Duration::from_millis(10)).await;
        }
    }

    /// Lower bound on cluster time, for deciding expiry. `None` while the local clock cannot be trusted.
    fn earliest_ms(&self) -> Option<u64> {
        match &self.lease {
            Some(lease) => lease.earliest_ms(),
            None => Some(self.env.clock.wall_ms()),
        }
    }

    /// Upper bound on cluster time, for timestamping uses. A use then never looks older than it is, whichever
    /// clocks are sampled later.
    fn latest_ms(&self) -> Option<u64> {
        match &self.lease {
            Some(lease) => lease.latest_ms(),
            None => Some(self.env.clock.wall_ms()),
        }
    }

    /// Timestamp for a write that must proceed: waits briefly for cluster time, then uses the local clock.
    async fn commit_time_ms(&self) -> u64 {
        let known = self.wait_cluster_ms(self.env.clock.monotonic() + CLOCK_SYNC_TIMEOUT).await;
        known.unwrap_or_else(|_| self.wall_ms())
    }

    fn now(&self) -> Now {
        Now { wall_ms: self.wall_ms(), monotonic: self.env.clock.monotonic() }
    }

    /// Ends the session locally when the metadata log or the WAL reports its end.
    async fn watch_session(self: Arc<Self>) {
        let mut retired = self.log.session_end();
        let mut wal = self.wal.ended();
        let mut stopping = self.stopping.subscribe();
        tokio::select! {
            biased;
            _ = retired.wait_for(Option::is_some) => {}
            // After a removal, the only copy of the uncommitted records is in memory.
            _ = wal.wait_for(|end| !matches!(end, None | Some(WalError::Removed(_)))) => {
                if *stopping.borrow_and_update() {
                    return;
                }
            }
        }
        self.end_session();
    }

    /// Stops all acknowledgements and wakes all waiters.
    fn end_session(&self) {
        if self.ended.send_replace(true) {
            return;
        }
        // The node logs the cause, and whether that is a fault.
        tracing::info!(session = %self.session, "session ended; fencing its streams");
        self.memory.close();
        let ended = self.registry.end_all(Ended::Fenced);
        add(&self.counters.fenced, ended);
        self.signal.request();
    }
}

/// The current wall and monotonic time.
#[derive(Clone, Copy)]
struct Now {
    wall_ms: u64,
    monotonic: Duration,
}

/// Converts to the Unix seconds used in data objects.
fn seconds(now_ms: u64) -> u32 {
    u32::try_from(now_ms / 1000).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
