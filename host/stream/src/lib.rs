//! The streams that this session serves: what an open stream is, who may append, what readers see.
//!
//! Invariant: a byte is readable and acknowledged when it is durable in this session's log, never
//! before; and only the session that has a stream open assigns positions in it.
//!
//! Nothing here knows HTTP. `api.rs` is what callers see; a request goes through the first two or three of these:
//!
//! - `owner.rs`, `step.rs`: open the stream, or say who has it; `open.rs` is an open one, `registry.rs` all of them
//! - `append.rs` with `tail.rs`: judge, assign a position, log, wait; `checkpoint.rs` is what is known of writers
//! - `read.rs`, `follow.rs`, and `lazy.rs` for those who read slowly; `fresh.rs` proves that the answer is true
//! - `create.rs`, `delete.rs`, `close.rs`: change what is registered; `fork.rs`, `chain.rs`: where a fork's bytes are
//! - `commit.rs`: moves durable bytes into data objects; `compact.rs` joins small ones, `relocate.rs` copies out of
//!   those that few streams still need
//! - `expiry.rs`, `uses.rs`, `sweep.rs`, `trim.rs`: end what is over, drop what need not be kept
//! - `recover.rs`: does for a session that ended what it left undone; `leftovers.rs` deletes what was written in vain
//! - `ahead.rs`, `load.rs`: what subscriptions and policies are told

mod ahead;
pub mod api;
mod append;
mod chain;
pub mod checkpoint;
mod close;
mod commit;
mod compact;
mod counters;
mod create;
mod delete;
mod expiry;
mod follow;
mod fork;
mod fresh;
mod lazy;
mod leftovers;
mod load;
pub mod log;
mod open;
mod owner;
mod read;
pub mod recover;
mod registry;
pub mod relocate;
mod settings;
mod step;
mod sweep;
pub mod tail;
mod trim;
mod uses;

pub use ahead::DurableEnd;
pub use api::*;
pub use close::HandedOver;
pub use counters::{CounterSnapshot, Counters};
pub use expiry::is_renewed_by_reads;
pub use fresh::Lease;
pub use load::Busy;
pub use log::{Log, note_reached};
pub use recover::{RecoverError, Recovery};
pub use settings::Options;
pub use step::has_to_be_placed;

use commit::Signal;
use fresh::NextBarrier;
use headwater_env::{Env, add};
use headwater_metadata::{Digest, Interest, NodeId, Position, Session, StreamId};
use headwater_store::cache::BlockCache;
use headwater_store::object::Keys;
use headwater_store::tail::TailBudget;
use headwater_store::{Store, Wal};
use leftovers::Leftovers;
use load::Measured;
use open::Ended;
use owner::Openers;
use parking_lot::Mutex;
use registry::Registry;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// What is stored whatever time it is waits so long for the nodes to compare their clocks.
const COMPARED: Duration = Duration::from_secs(2);

/// The streams of one session. Cheap to clone.
#[derive(Clone)]
pub struct Streams {
    inner: Arc<Inner>,
}

/// What the parts share.
struct Inner {
    log: Arc<dyn Log>,
    store: Store,
    cache: BlockCache,
    wal: Wal,
    keys: Keys,
    session: Session,
    env: Env,
    options: Options,
    lease: Option<Arc<dyn Lease>>,
    next_barrier: NextBarrier,
    registry: Arc<Registry>,
    openers: Openers,
    /// From when on a stream that cannot be loaded may be closed for that, monotonic.
    next_give_back: Mutex<Duration>,
    /// Held by who looks for streams to close for the sake of others; from when on it is worth it, monotonic.
    next_search: tokio::sync::Mutex<Duration>,
    leftovers: Leftovers,
    tails: Arc<TailBudget>,
    /// Bytes that are logged and not committed.
    memory: Arc<Semaphore>,
    /// Reads of runs that are joined.
    joins: Semaphore,
    signal: Arc<Signal>,
    counters: Arc<Counters>,
    measured: Mutex<Measured>,
    /// The last stream that this round of trimming by limits has come to.
    trimmed: Mutex<StreamId>,
    /// Set once the session is over: nothing is taken any more.
    over: watch::Sender<bool>,
    /// Set at an orderly end: nothing new is opened.
    stopping: watch::Sender<bool>,
}

/// What a session brings with it.
pub struct Start {
    /// The replicated metadata, registered.
    pub log: Arc<dyn Log>,
    /// The shared store.
    pub store: Store,
    /// Blocks of data objects in memory.
    pub cache: BlockCache,
    /// The registered session.
    pub session: Session,
    /// The nonce that it registered with.
    pub nonce: u128,
    /// The surroundings.
    pub env: Env,
    /// Says whether this session is known to be alive; without one, freshness is asked for each time.
    pub lease: Option<Arc<dyn Lease>>,
    /// Settings.
    pub options: Options,
}

impl Streams {
    /// Starts the session's write-ahead log and the tasks around it. Call it once in a session, after
    /// it was registered.
    pub fn start(start: Start) -> Streams {
        let Start { log, store, cache, session, nonce, env, lease, options } = start;
        let signal = Arc::new(Signal::default());
        let registry = Arc::new(Registry::new(signal.clone()));
        let wal = Wal::start(&store, session, nonce, options.wal.clone(), registry.clone());
        let inner = Arc::new(Inner {
            log,
            cache,
            wal,
            keys: Keys::new(session, nonce),
            session,
            env,
            lease,
            next_barrier: NextBarrier::default(),
            registry,
            openers: Openers::default(),
            next_give_back: Mutex::default(),
            next_search: Default::default(),
            leftovers: Leftovers::default(),
            tails: TailBudget::new(options.tail_bytes),
            memory: Arc::new(Semaphore::new(options.uncommitted_bytes)),
            joins: Semaphore::new(headwater_store::compact::AT_ONCE),
            signal,
            counters: Arc::default(),
            measured: Mutex::default(),
            trimmed: Mutex::default(),
            over: watch::Sender::new(false),
            stopping: watch::Sender::new(false),
            store,
            options,
        });
        tokio::spawn(inner.clone().watch_session());
        tokio::spawn(inner.clone().commit_loop());
        tokio::spawn(inner.clone().idle_loop());
        tokio::spawn(inner.clone().compact_loop());
        tokio::spawn(inner.clone().leftovers_loop());
        Streams { inner }
    }

    /// Registers a stream, or finds it with the same configuration.
    pub async fn create(&self, create: Create) -> Result<Created, StreamError> {
        self.inner.create(create).await
    }

    /// Appends; answers when the record is durable.
    pub async fn append(&self, stream: StreamId, append: Append) -> Result<Appended, StreamError> {
        self.inner.append(stream, append).await
    }

    /// What the stream is now, for a client. Does not touch it.
    pub async fn info(&self, stream: StreamId) -> Result<Info, StreamError> {
        self.inner.info(stream).await
    }

    /// What the stream is now, for whoever only watches: does not keep it open either.
    pub async fn look(&self, stream: StreamId) -> Result<Info, StreamError> {
        self.inner.look(stream).await
    }

    /// Reads what is there: about `limit` bytes, up to where an append or a committed run ends.
    pub async fn read(&self, stream: StreamId, from: ReadFrom, limit: u64) -> Result<Read, StreamError> {
        self.inner.read(stream, from, limit).await
    }

    /// Reads from a position, waiting up to `wait` for something to be there: data, or the end of a
    /// closed stream. When the time is over the answer is empty and up to date.
    pub async fn follow(
        &self,
        stream: StreamId,
        from: Position,
        limit: u64,
        wait: Duration,
    ) -> Result<Read, StreamError> {
        self.inner.follow(stream, from, limit, wait).await
    }

    /// Deletes the stream.
    pub async fn delete(&self, stream: StreamId) -> Result<(), StreamError> {
        self.inner.delete(stream).await
    }

    /// Has the stream placed; answers with the node and the policy that chose it, if there was a choice to make.
    /// Fails with `Moved` when it was on another node already.
    pub async fn place(&self, stream: StreamId) -> Result<Option<(NodeId, Digest)>, StreamError> {
        self.inner.place(stream).await
    }

    /// Opens the stream here, or says which node has it.
    pub async fn open(&self, stream: StreamId) -> Result<(), StreamError> {
        self.inner.open(stream).await.map(drop)
    }

    /// Flushes the stream and lets go of it; nothing to do when it is not open here.
    pub async fn close(&self, stream: StreamId) -> Result<(), StreamError> {
        self.inner.close(stream).await
    }

    /// Flushes a stream that is on its way to another node and lets go of it. When the move is taken back
    /// before that, the stream goes on as if nothing had been.
    pub async fn hand_over(&self, stream: StreamId) -> Result<HandedOver, StreamError> {
        self.inner.hand_over(stream).await
    }

    /// Whether this session serves the stream at the moment.
    pub fn is_open(&self, stream: StreamId) -> bool {
        self.inner.registry.get(stream).is_some()
    }

    /// How many streams are open.
    pub fn open_count(&self) -> usize {
        self.inner.registry.len()
    }

    /// Recovers a retired session: seals its log, and lets go of its streams with what was in it.
    pub async fn recover(&self, retired: Session) -> Result<Recovery, RecoverError> {
        self.inner.recover(retired).await
    }

    /// Ends in order: takes nothing new, flushes and closes every stream, ends the log. What does not
    /// get done within `limit` is left to a recovery; false then.
    pub async fn shutdown(&self, limit: Duration) -> bool {
        self.inner.shutdown(limit).await
    }

    /// Deletes streams that nobody has open and whose life is over, a part of them; how many it judged.
    /// One node at a time is enough, a second one does no harm.
    pub async fn sweep(&self) -> Result<usize, StreamError> {
        self.inner.sweep().await
    }

    /// Drops what streams have beyond their limits, a part of it; how many streams it judged, 0 when it has been
    /// through all. One node at a time is enough, a second one does no harm.
    pub async fn trim_overdue(&self) -> Result<usize, StreamError> {
        self.inner.trim_overdue().await
    }

    /// Streams that are open here and have durable records that the metadata does not know of yet. An
    /// append that was answered is in it, or in what is committed.
    pub fn ahead(&self) -> Vec<DurableEnd> {
        self.inner.registry.ahead.list()
    }

    /// The same of the streams that an interest follows.
    pub fn ahead_of(&self, interest: &Interest) -> Vec<DurableEnd> {
        self.inner.registry.ahead.followed(interest)
    }

    /// Resolves when a record has become durable since it last did. For one listener.
    pub async fn news(&self) {
        self.inner.registry.ahead.news().await;
    }

    /// The session.
    pub fn session(&self) -> Session {
        self.inner.session
    }

    /// Becomes true once the session is over, by the metadata log's word or the write-ahead log's.
    pub fn over(&self) -> watch::Receiver<bool> {
        self.inner.over.subscribe()
    }

    /// The write-ahead log.
    pub fn wal(&self) -> &Wal {
        &self.inner.wal
    }

    /// The keys of this session's data objects, for whoever else writes some.
    pub fn keys(&self) -> &Keys {
        &self.inner.keys
    }

    /// What happened so far.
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
    fn check(&self) -> Result<(), StreamError> {
        if *self.over.borrow() { Err(StreamError::Fenced) } else { Ok(()) }
    }

    /// The time to write down; by the own clock while it is not known, so nothing ends by it.
    fn wall_ms(&self) -> u64 {
        self.latest_ms().unwrap_or_else(|| self.env.clock.wall_ms())
    }

    /// The time to write down, as soon as it is known: for times by which others judge.
    async fn known_ms(&self, until: Duration) -> Result<u64, StreamError> {
        loop {
            if let Some(now_ms) = self.latest_ms() {
                return Ok(now_ms);
            }
            self.check()?;
            if self.left(until).is_zero() {
                return Err(StreamError::unavailable("the nodes have not compared their clocks yet"));
            }
            self.env.clock.sleep(Duration::from_millis(10)).await;
        }
    }

    /// The time to judge by what is over; `None` while this node may be the one whose clock is wrong.
    fn earliest_ms(&self) -> Option<u64> {
        match &self.lease {
            Some(lease) => lease.earliest_ms(),
            None => Some(self.env.clock.wall_ms()),
        }
    }

    /// The time to write down when something was used: never earlier than what it is judged by later, whichever
    /// clocks are heard then.
    fn latest_ms(&self) -> Option<u64> {
        match &self.lease {
            Some(lease) => lease.latest_ms(),
            None => Some(self.env.clock.wall_ms()),
        }
    }

    /// The same for something that is stored whatever time it is: then the own clock has to do soon.
    async fn stored_ms(&self) -> u64 {
        let known = self.known_ms(self.env.clock.monotonic() + COMPARED).await;
        known.unwrap_or_else(|_| self.wall_ms())
    }

    fn now(&self) -> Now {
        Now { wall_ms: self.wall_ms(), monotonic: self.env.clock.monotonic() }
    }

    /// Ends everything when the metadata log or the write-ahead log says that the session is over.
    async fn watch_session(self: Arc<Self>) {
        let mut retired = self.log.session_end();
        let mut wal = self.wal.ended();
        let mut stopping = self.stopping.subscribe();
        tokio::select! {
            biased;
            _ = retired.wait_for(Option::is_some) => {}
            _ = wal.wait_for(Option::is_some) => {
                if *stopping.borrow_and_update() {
                    return;
                }
            }
        }
        self.end_session();
    }

    /// The session is over: nothing is acknowledged and nobody waits any more.
    fn end_session(&self) {
        if self.over.send_replace(true) {
            return;
        }
        tracing::warn!(session = %self.session, "the session is over: its streams end here");
        self.memory.close();
        let ended = self.registry.end_all(Ended::Fenced);
        add(&self.counters.fenced, ended);
        self.signal.request();
    }
}

/// The present, by both clocks.
#[derive(Clone, Copy)]
struct Now {
    wall_ms: u64,
    monotonic: Duration,
}

/// A time as data objects have it: in seconds since 1970.
fn seconds(now_ms: u64) -> u32 {
    u32::try_from(now_ms / 1000).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
