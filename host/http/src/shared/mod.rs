//! State shared by all requests of a frontend.

mod quorum;

use crate::capacity::Capacity;
use crate::capacity::admission::AdmittedReader;
use crate::channel::Channels;
use crate::compression::Compression;
use crate::counters::Counters;
use crate::error::{Problem, RETRY_AFTER};
use crate::json_splitter::JsonSplitter;
use crate::settings::Settings;
use arc_swap::ArcSwapOption;
use futures_util::future::OptionFuture;
use headwater_node_auth::{Authenticator, RefusalLog};
use headwater_node_env::{Env, count};
use headwater_node_metadata::{NodeId, Retention, StreamId};
use headwater_node_peer::{Peers, Watermarks};
use headwater_node_policy::Policies;
use headwater_node_stream::quota::Ledger;
use headwater_node_stream::{Log, Streams};
use headwater_node_subscriptions::Subscriptions;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Lets a step report its own, more specific timeout before the request deadline does.
const DEADLINE_GRACE: Duration = Duration::from_millis(500);
/// How often a request that waits for a view checks which nodes are reachable.
pub(crate) const VIEW_POLL: Duration = Duration::from_millis(100);

const DISPLACED: &str =
    "the node is full, and this token has more than its share of the live readers; retry later";

pub(crate) struct Shared {
    pub node: NodeId,
    pub log: Arc<dyn Log>,
    pub peers: Arc<dyn Peers>,
    pub channels: Channels,
    pub policies: Arc<Policies>,
    pub watermarks: Arc<Watermarks>,
    pub subscriptions: Subscriptions,
    pub env: Env,
    pub settings: Settings,
    /// `None` with `--auth none`.
    pub auth: Option<Arc<Authenticator>>,
    pub refusals: RefusalLog,
    /// The streams of the current session, if there is one.
    pub streams: ArcSwapOption<Streams>,
    pub ledger: Arc<Ledger>,
    pub capacity: Arc<Capacity>,
    pub compression: Compression,
    pub json: JsonSplitter,
    pub counters: Arc<Counters>,
    pub stop: watch::Sender<bool>,
}

impl Shared {
    /// Whether the store has recently rejected a write of this node for lack of space.
    pub(crate) fn is_store_full(&self) -> bool {
        self.streams.load().as_ref().is_some_and(|streams| streams.is_store_full())
    }

    /// Waits until the local view includes every acknowledged metadata change.
    pub(crate) async fn read_barrier(&self, deadline: Duration) -> Result<(), Problem> {
        self.with_deadline(deadline, self.log.barrier()).await?.map_err(|error| {
            Problem::unavailable(format!("cannot determine whether the stream exists: {error}"), RETRY_AFTER)
        })
    }

    /// Whether a client does better on another node than by waiting on this one.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.streams.load().is_none() || self.log.is_cut_off()
    }

    /// Runs one step of a request under the request's deadline.
    pub(crate) fn with_deadline<'a, T: Send>(
        &'a self,
        deadline: Duration,
        step: impl Future<Output = T> + Send + 'a,
    ) -> impl Future<Output = Result<T, Problem>> + Send + 'a {
        // Boxed so that the step is not stored in both this future and its caller.
        let step = Box::pin(step);
        async move {
            let deadline = deadline.max(self.env.clock.monotonic()) + DEADLINE_GRACE;
            let done = self.env.timeout_at(deadline, step).await;
            done.ok_or_else(|| {
                count(&self.counters.late);
                let text = "request deadline exceeded; it may still take effect";
                Problem::unavailable(text, RETRY_AFTER)
            })
        }
    }

    /// Waits briefly for a view after the one with this index.
    pub(crate) async fn wait_for_view(&self, seen: u64) {
        let mut views = self.log.views();
        self.env.timeout(VIEW_POLL, views.wait_for(|index| *index > seen)).await;
    }

    /// Once a stream is archived, only its deletion, start and retention can be ahead of the archive.
    pub(crate) fn is_ahead_of_archive(&self, stream: Option<StreamId>, reveals_start: bool) -> bool {
        let view = self.log.view();
        let stream = stream.and_then(|id| view.stream(id));
        let Some(stream) = stream.filter(|stream| !stream.deleted && !stream.damaged) else { return true };

        // Opening a stream waits for the archive.
        let is_open = || self.streams.load().as_ref().is_some_and(|streams| streams.is_open(stream.id));
        let is_archived = self.log.is_archived(stream.offsets) || is_open();
        !is_archived
            || (reveals_start && (stream.start.0 > 0 || view.retention(stream.id) != Retention::default()))
    }

    /// Resolves to the cause when a live read must end early.
    pub(crate) fn interruption(
        &self,
        reader: Option<&AdmittedReader>,
    ) -> impl Future<Output = &'static str> + use<> {
        let mut stop = self.stop.subscribe();
        let displaced = reader.and_then(AdmittedReader::displacement);
        async move {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => "the node is stopping",
                Some(()) = OptionFuture::from(displaced.as_ref().map(CancellationToken::cancelled)) => DISPLACED,
            }
        }
    }
}
