//! The frontend of a node. A request enters at `respond`, and `dispatch` selects what serves it.

mod batch;
mod channel;
mod detach;
mod dispatch;
mod member;
mod outage;
pub(crate) mod peer_handler;
mod respond;

use crate::capacity::overload::{ClientConnection, Overload};
use crate::capacity::{Capacity, CapacityCounterSnapshot};
use crate::channel::Channels;
use crate::compression::Compression;
use crate::counters::{CounterSnapshot, Counters};
use crate::fanout::{Audiences, FanoutCounterSnapshot};
use crate::json_splitter::JsonSplitter;
use crate::observation::{RequestLatency, RequestStats};
use crate::process::ProcessRoutes;
use crate::process::probe::ProbeCheck;
use crate::settings::{Routing, Settings};
use crate::shared::Shared;
use arc_swap::ArcSwapOption;
use headwater_node_auth::{Authenticator, RefusalLog};
use headwater_node_env::{Env, HistogramSnapshot};
use headwater_node_metadata::NodeId;
use headwater_node_peer::{Peers, Watermarks};
use headwater_node_policy::Policies;
use headwater_node_stream::quota::Ledger;
use headwater_node_stream::{Log, Streams};
use headwater_node_subscriptions::Subscriptions;
use headwater_node_traces::Tracer;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

/// The dependencies of a [`Frontend`].
pub struct Dependencies {
    /// This node.
    pub node: NodeId,
    /// The replicated metadata.
    pub log: Arc<dyn Log>,
    /// The other nodes.
    pub peers: Arc<dyn Peers>,
    /// The policies of this node.
    pub policies: Arc<Policies>,
    /// Applied indexes of the other nodes.
    pub watermarks: Arc<Watermarks>,
    /// The subscriptions.
    pub subscriptions: Subscriptions,
    /// Clock, network and disk.
    pub env: Env,
    /// `None` with `--auth none`.
    pub auth: Option<Arc<Authenticator>>,
    /// `None` without `--otlp-endpoint`.
    pub tracer: Option<Tracer>,
    /// The routes that do not depend on this node.
    pub process: ProcessRoutes,
}

/// The frontend of a node. Cheap to clone.
#[derive(Clone)]
pub struct Frontend {
    parts: Arc<Parts>,
    connection: Option<Arc<ClientConnection>>,
}

/// What the clones of a [`Frontend`] have in common. The layers below it get only the parts that they use.
pub struct Parts {
    pub(crate) shared: Arc<Shared>,
    stats: RequestStats,
    /// `None` without `--otlp-endpoint`.
    tracer: Option<Tracer>,
    /// Requests in flight that other nodes forwarded.
    forwarded: TaskTracker,
    audiences: Arc<Audiences>,
    /// Whether the node has a session. Cheaper to read than its streams.
    has_streams: AtomicBool,
    /// Empty until the node is complete.
    pub(crate) probe_check: OnceLock<ProbeCheck>,
    pub(crate) process: ProcessRoutes,
    /// The last generated request id. Starts at a random value.
    last_id: Padded<AtomicU64>,
}

impl Deref for Frontend {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.parts
    }
}

/// A value on cache lines of its own, so that writing it does not slow the readers of its neighbours.
#[repr(align(128))]
struct Padded<T>(T);

impl Dependencies {
    /// Creates a frontend that responds 503 until [`Frontend::set_streams`] is called.
    pub fn build(self, settings: Settings) -> Frontend {
        let Dependencies {
            node,
            log,
            peers,
            policies,
            watermarks,
            subscriptions,
            env,
            auth,
            tracer,
            process,
        } = self;

        let counters = Arc::<Counters>::default();
        let capacity = Arc::new(Capacity::new(&env, &settings, auth.is_some(), counters.clone()));
        let compression = Compression::new(env.clone(), settings.memory.compression);
        let json = JsonSplitter::new(env.clone());
        let last_id = Padded(env.entropy.u64().into());

        let shared = Shared {
            node,
            channels: Channels::new(env.clone(), peers.clone()),
            ledger: Arc::new(Ledger::new(log.clone())),
            log,
            peers,
            policies,
            watermarks,
            subscriptions,
            env,
            settings,
            auth,
            refusals: RefusalLog::new("refused a request"),
            streams: ArcSwapOption::empty(),
            capacity,
            compression,
            json,
            counters,
            stop: watch::Sender::new(false),
        };
        let parts = Parts {
            shared: Arc::new(shared),
            stats: RequestStats::default(),
            tracer,
            forwarded: TaskTracker::new(),
            audiences: Arc::default(),
            has_streams: AtomicBool::new(false),
            probe_check: OnceLock::new(),
            process,
            last_id,
        };
        Frontend { parts: Arc::new(parts), connection: None }
    }
}

impl Frontend {
    /// A handle for the requests of one client connection.
    pub(crate) fn for_connection(&self, connection: Arc<ClientConnection>) -> Frontend {
        Frontend { parts: self.parts.clone(), connection: Some(connection) }
    }

    /// Generates a request id. The large odd step visits every value and makes consecutive ids look different.
    fn next_id(&self) -> u64 {
        self.last_id.0.fetch_add(0x9e37_79b9_7f4a_7c15, Relaxed)
    }

    /// The node's counters for quotas.
    pub fn ledger(&self) -> &Arc<Ledger> {
        &self.shared.ledger
    }

    /// Serves the streams of this session from now on; `None` when it has ended.
    pub fn set_streams(&self, streams: Option<Streams>) {
        self.has_streams.store(streams.is_some(), Relaxed);
        self.shared.streams.store(streams.map(Arc::new));
    }

    /// Sets what decides the responses to probes. Only the first call has an effect.
    pub fn set_probe_check(&self, check: ProbeCheck) {
        self.probe_check.get_or_init(|| check);
    }

    /// The routes that do not depend on this node.
    pub fn process_routes(&self) -> &ProcessRoutes {
        &self.process
    }

    /// Reports that `used` of `limit` bytes are in use, besides the resident pages of the `executable`. Call it often,
    /// because it also reclaims memory from slow clients.
    pub fn sample_memory(&self, used: u64, executable: u64, limit: u64) {
        self.shared.capacity.sample_memory(used, executable, limit);
    }

    /// The counters of what the node does to stay within its memory limit.
    pub fn capacity_counters(&self) -> CapacityCounterSnapshot {
        self.shared.capacity.counters.snapshot()
    }

    /// What the node has refused recently because it was full.
    pub fn overload(&self) -> Overload {
        self.shared.capacity.overload()
    }

    /// Whether the node forwards the requests that a policy would redirect.
    pub fn forwards(&self) -> bool {
        self.shared.settings.routing == Routing::Forward
    }

    /// Ends live reads and [`listen`](crate::listen). Requests in flight finish.
    pub fn stop(&self) {
        self.shared.stop.send_replace(true);
    }

    /// The current counter values.
    pub fn counters(&self) -> CounterSnapshot {
        self.shared.counters.snapshot()
    }

    /// The authentication counters, which are zero with `--auth none`.
    pub fn auth_counters(&self) -> headwater_node_auth::CounterSnapshot {
        self.shared.auth.as_ref().map(|auth| auth.counters()).unwrap_or_default()
    }

    /// The counters of the reads behind live readers.
    pub fn fanout_counters(&self) -> FanoutCounterSnapshot {
        self.audiences.counters.snapshot()
    }

    /// The trace counters, if traces are on.
    pub fn trace_counters(&self) -> Option<headwater_node_traces::CounterSnapshot> {
        self.tracer.as_ref().map(Tracer::counters)
    }

    /// The latency of the append requests that this node served.
    pub fn append_latency(&self) -> HistogramSnapshot {
        self.stats.append_latency()
    }

    /// The request latencies, always with the same labels.
    pub fn latencies(&self) -> Vec<RequestLatency> {
        self.stats.latencies()
    }
}
