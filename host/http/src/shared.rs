//! State shared by all requests of a frontend.

use crate::capacity::Capacity;
use crate::capacity::overload::Admission;
use crate::channel::Channels;
use crate::compression::Compression;
use crate::counters::Counters;
use crate::error::{Problem, RETRY_AFTER};
use crate::fanout::Audiences;
use crate::handlers::json_splitter::JsonSplitter;
use crate::observation::RequestStats;
use crate::process::ProcessRoutes;
use crate::process::probe::ProbeCheck;
use crate::settings::Settings;
use arc_swap::ArcSwapOption;
use headwater_node_auth::{Authenticator, RefusalLog};
use headwater_node_env::{Env, count};
use headwater_node_metadata::NodeId;
use headwater_node_peer::{Peers, Watermarks};
use headwater_node_policy::Policies;
use headwater_node_stream::{Log, Streams};
use headwater_node_subscriptions::Subscriptions;
use headwater_node_traces::Tracer;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

/// Lets a step report its own, more specific timeout before the request deadline does.
const DEADLINE_GRACE: Duration = Duration::from_millis(500);

/// A value on cache lines of its own, so that writing it does not slow the readers of its neighbours.
#[repr(align(128))]
pub(crate) struct Padded<T>(pub T);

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
    pub capacity: Capacity,
    pub admission: Admission,
    pub compression: Compression,
    pub json: JsonSplitter,
    pub counters: Arc<Counters>,
    pub stats: RequestStats,
    /// `None` without `--otlp-endpoint`.
    pub tracer: Option<Tracer>,
    /// Requests in flight that other nodes forwarded.
    pub forwarded: TaskTracker,
    pub audiences: Audiences,
    /// Empty until the node is complete.
    pub probe_check: OnceLock<ProbeCheck>,
    pub process: ProcessRoutes,
    pub stop: watch::Sender<bool>,
    /// The last generated request id. Starts at a random value.
    pub last_id: Padded<AtomicU64>,
}

impl Shared {
    /// Generates a request id. The large odd step visits every value and makes consecutive ids look different.
    pub(crate) fn next_id(&self) -> u64 {
        self.last_id.0.fetch_add(0x9e37_79b9_7f4a_7c15, Relaxed)
    }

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
}
