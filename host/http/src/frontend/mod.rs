//! The frontend of a node. A request enters at `respond`, and `dispatch` selects what serves it.

mod detach;
mod dispatch;
mod member;
pub(crate) mod peer_handler;
mod respond;

pub use respond::starting;

use crate::capacity::overload::{Admission, ClientConnection, Overload};
use crate::capacity::{Capacity, CapacityCounterSnapshot};
use crate::channel::Channels;
use crate::compression::Compression;
use crate::counters::CounterSnapshot;
use crate::handlers::json_splitter::JsonSplitter;
use crate::observation::{RequestLatency, RequestStats};
use crate::process::ProcessRoutes;
use crate::process::probe::ProbeCheck;
use crate::settings::Settings;
use crate::shared::{Padded, Shared};
use arc_swap::ArcSwapOption;
use headwater_node_auth::{Authenticator, RefusalLog};
use headwater_node_env::{Env, HistogramSnapshot};
use headwater_node_metadata::NodeId;
use headwater_node_peer::{Peers, Watermarks};
use headwater_node_policy::Policies;
use headwater_node_stream::{Log, Streams};
use headwater_node_subscriptions::Subscriptions;
use headwater_node_traces::Tracer;
use std::sync::Arc;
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
    pub(crate) shared: Arc<Shared>,
    pub(crate) connection: Option<Arc<ClientConnection>>,
}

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

        let capacity = Capacity::new(&env, settings.memory);
        let compression = Compression::new(env.clone(), settings.memory.compression);
        let json = JsonSplitter::new(env.clone());
        let last_id = Padded(env.entropy.u64().into());

        let shared = Shared {
            node,
            channels: Channels::new(env.clone(), peers.clone()),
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
            admission: Admission::default(),
            compression,
            json,
            counters: Arc::default(),
            stats: RequestStats::default(),
            tracer,
            forwarded: TaskTracker::new(),
            audiences: Default::default(),
            probe_check: Default::default(),
            process,
            stop: watch::Sender::new(false),
            last_id,
        };
        Frontend { shared: Arc::new(shared), connection: None }
    }
}

impl Frontend {
    /// A handle for the requests of one client connection.
    pub(crate) fn for_connection(&self, connection: Arc<ClientConnection>) -> Frontend {
        Frontend { shared: self.shared.clone(), connection: Some(connection) }
    }

    /// Serves the streams of this session from now on; `None` when it has ended.
    pub fn set_streams(&self, streams: Option<Streams>) {
        self.shared.streams.store(streams.map(Arc::new));
    }

    /// Sets what decides the responses to probes. Only the first call has an effect.
    pub fn set_probe_check(&self, check: ProbeCheck) {
        self.shared.probe_check.get_or_init(|| check);
    }

    /// The routes that do not depend on this node.
    pub fn process_routes(&self) -> &ProcessRoutes {
        &self.shared.process
    }

    /// Reports that `used` of `limit` bytes are in use, besides the resident pages of the `executable`. Call it often,
    /// because it also reclaims memory from slow clients.
    pub fn sample_memory(&self, used: u64, executable: u64, limit: u64) {
        self.shared.sample_memory(used, executable, limit);
    }

    /// The counters of what the node does to stay within its memory limit.
    pub fn capacity_counters(&self) -> CapacityCounterSnapshot {
        self.shared.capacity.counters.snapshot()
    }

    /// What the node has refused recently because it was full.
    pub fn overload(&self) -> Overload {
        self.shared.overload()
    }

    /// Whether the node forwards the requests that a policy would redirect.
    pub fn forwards(&self) -> bool {
        self.shared.settings.routing == crate::Routing::Forward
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
    pub fn fanout_counters(&self) -> crate::FanoutCounterSnapshot {
        self.shared.audiences.counters.snapshot()
    }

    /// The trace counters, if traces are on.
    pub fn trace_counters(&self) -> Option<headwater_node_traces::CounterSnapshot> {
        self.shared.tracer.as_ref().map(Tracer::counters)
    }

    /// The latency of the append requests that this node served.
    pub fn append_latency(&self) -> HistogramSnapshot {
        self.shared.stats.append_latency()
    }

    /// The request latencies, always with the same labels.
    pub fn latencies(&self) -> Vec<RequestLatency> {
        self.shared.stats.latencies()
    }
}
