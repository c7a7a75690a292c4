//! Released names and shapes, as conversions to the current ones. The product does not use them.

use crate::log::prepare_deletion;
use crate::quota::{Enforcement, QuotaExceeded};
use crate::{
    Append, AppendRequest, Appended, Create, CreateOptions, Created, Lease, Log, Parts, Settings,
    StreamError, Streams, WriteError,
};
use futures_util::FutureExt;
use headwater_env::{BoxFuture, Env};
use headwater_metadata::{Session, StreamId};
use headwater_store::cache::BlockCache;
use headwater_store::{Store, WalOptions};
use std::sync::Arc;
use std::time::Duration;

/// Alias of [`StreamLoad`](crate::StreamLoad).
pub use crate::StreamLoad as Busy;
/// Alias of [`TransferOutcome`](crate::TransferOutcome).
pub use crate::TransferOutcome as HandedOver;
/// Alias of [`LostObjects`](crate::relocate::LostObjects).
pub use crate::relocate::LostObjects as Lost;

/// Returns whether objects that the local view no longer needs may be deleted. Must precede every deletion.
///
/// Archives the view and advances the store's GC watermark, so that neither a restore nor a node runs on older
/// metadata. Returns false on failure and during a backup.
pub async fn note_reached(log: &dyn Log, store: &Store) -> bool {
    prepare_deletion(log, &store.clone().into()).await.is_some()
}

/// Settings of the streams of a node.
#[derive(Clone, Debug)]
pub struct Options {
    /// Idle time after which a stream is flushed and released.
    pub idle_close: Duration,
    /// Maximum open streams. The least recently used idle streams are released first.
    pub max_open: usize,
    /// How long a request waits for a transfer, a recovery, memory or an open slot before it fails with a
    /// retryable error.
    pub wait: Duration,
    /// Timeout for confirming ownership through the store.
    pub proof_wait: Duration,
    /// Number of WAL objects that triggers a commit.
    pub commit_objects: u64,
    /// Age of the oldest uncommitted record that triggers a commit.
    pub commit_age: Duration,
    /// Interval between compaction passes.
    pub compact_every: Duration,
    /// Target run size. Size-limited reads end at run boundaries.
    pub run_bytes: u64,
    /// Maximum uncommitted bytes. Further appends wait.
    pub uncommitted_bytes: usize,
    /// Committed bytes that are kept in memory for readers near the tail.
    pub tail_bytes: u64,
    /// WAL options.
    pub wal: WalOptions,
}

impl Default for Options {
    fn default() -> Options {
        let defaults = Settings::default();
        Options {
            idle_close: defaults.idle_close,
            max_open: defaults.max_open,
            wait: defaults.wait,
            proof_wait: defaults.proof_wait,
            commit_objects: defaults.commit_objects,
            commit_age: defaults.commit_age,
            compact_every: defaults.compact_every,
            run_bytes: defaults.run_bytes,
            uncommitted_bytes: defaults.uncommitted_bytes,
            tail_bytes: defaults.tail_bytes,
            wal: WalOptions::default(),
        }
    }
}

impl Options {
    fn into_settings(self) -> Settings {
        Settings {
            idle_close: self.idle_close,
            finished_close: self.idle_close,
            opens_ahead: false,
            max_open: self.max_open,
            wait: self.wait,
            proof_wait: self.proof_wait,
            commit_objects: self.commit_objects,
            commit_age: self.commit_age,
            compact_every: self.compact_every,
            run_bytes: self.run_bytes,
            uncommitted_bytes: self.uncommitted_bytes,
            tail_bytes: self.tail_bytes,
            traffic_stats: true,
            wal: self.wal.into(),
        }
    }
}

/// Arguments of [`Streams::start`].
pub struct Start {
    /// The replicated metadata, with the session registered.
    pub log: Arc<dyn Log>,
    /// The shared store.
    pub store: Store,
    /// Blocks of data objects in memory.
    pub cache: BlockCache,
    /// The registered session.
    pub session: Session,
    /// The nonce that it registered with.
    pub nonce: u128,
    /// The clock, network and disk.
    pub env: Env,
    /// The session's lease. Without one, every freshness check needs a round trip.
    pub lease: Option<Arc<dyn Lease>>,
    /// Settings.
    pub options: Options,
}

impl Streams {
    /// Starts the session's write-ahead log and background tasks. Call once per session, after registering it.
    pub fn start(start: Start) -> Streams {
        let Start { log, store, cache, session, nonce, env, lease, options } = start;
        Streams::spawn(
            Parts { log, stores: store.into(), cache, session, nonce, env, lease },
            options.into_settings(),
        )
    }

    /// Registers a stream, or finds it with the same configuration.
    pub fn create(&self, create: Create) -> BoxFuture<'_, Result<Created, StreamError>> {
        Box::pin(async { self.try_create(create).await?.map_err(as_unavailable) })
    }

    /// Like [`Streams::create`], but tells an exceeded quota from other errors.
    pub fn try_create(
        &self,
        create: Create,
    ) -> BoxFuture<'_, Result<Result<Created, QuotaExceeded>, StreamError>> {
        Box::pin(self.create_with(create, CreateOptions::default()).map(nest))
    }

    /// Appends a record and waits until it is durable.
    pub async fn append(&self, stream: StreamId, append: Append) -> Result<Appended, StreamError> {
        self.try_append(stream, append).await?.map_err(as_unavailable)
    }

    /// Like [`Streams::append`], but tells an exceeded quota from other errors.
    pub fn try_append(
        &self,
        stream: StreamId,
        append: Append,
    ) -> impl Future<Output = Result<Result<Appended, QuotaExceeded>, StreamError>> {
        let request = AppendRequest { append, enforcement: Enforcement::Enforced, close_reason: None };
        self.append_with(stream, request, &|| {}).map(nest)
    }
}

/// Converts to the released shape, in which an exceeded quota is the error of an inner result.
fn nest<T>(result: Result<T, WriteError>) -> Result<Result<T, QuotaExceeded>, StreamError> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(WriteError::Quota(exceeded)) => Ok(Err(exceeded)),
        Err(WriteError::Stream(error)) => Err(error),
    }
}

/// [`StreamError`] cannot gain a variant.
fn as_unavailable(_: QuotaExceeded) -> StreamError {
    StreamError::unavailable("quota exceeded: see `headwater usage`")
}
