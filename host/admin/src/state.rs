//! The parts of a node that the admin API inspects and controls.

use crate::Problem;
use crate::diagnosis::Diagnosis;
use crate::dry_run::LastDryRun;
use crate::events::EventLog;
use crate::readiness::VoteGate;
use arc_swap::ArcSwapOption;
use headwater_node_admin_api::Phase;
use headwater_node_auth::RefusalLog;
use headwater_node_control::Controller;
use headwater_node_env::Env;
use headwater_node_http::Frontend;
use headwater_node_metadata::NodeId;
use headwater_node_peer::PeerClient;
use headwater_node_policy::Policies;
use headwater_node_raft::Metadata;
use headwater_node_store::Stores;
use headwater_node_stream::Streams;
use headwater_node_subscriptions::Subscriptions;
use headwater_node_tls::Certificate;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The dependencies of the admin handlers.
pub struct AdminState {
    /// This node.
    pub node: NodeId,
    /// Clock, network and disk.
    pub env: Env,
    /// The replicated metadata.
    pub metadata: Metadata,
    /// The policy runtime.
    pub policies: Arc<Policies>,
    /// The shared store and the WAL store.
    pub stores: Stores,
    /// The configured URL of the store.
    pub store_url: String,
    /// The node's lifecycle phase.
    pub phase: watch::Receiver<Phase>,
    /// Makes a waiting node register.
    pub session_demand: crate::SessionDemand,
    /// The streams of the current session, if there is one.
    pub streams: Arc<ArcSwapOption<Streams>>,
    /// RPCs to other nodes.
    pub peers: PeerClient,
    /// Starts transfers and rebalances.
    pub controller: Arc<Controller>,
    /// The client frontend, for its metrics.
    pub frontend: Frontend,
    /// The subscription service, for its metrics.
    pub subscriptions: Subscriptions,
    /// The TLS certificates, for their metrics.
    pub certificates: Vec<Arc<Certificate>>,
    /// Finds the problems of this node and of the cluster.
    pub diagnosis: Arc<Diagnosis>,
    /// The rates of tokens that have none of their own.
    pub token_limits: headwater_node_metadata::access::RateLimits,
    /// The plan of a rebalance that may be confirmed.
    pub last_dry_run: LastDryRun,
}

/// The listener's settings and its node. The listener starts first, so that probes work during startup.
#[derive(Clone)]
pub(crate) struct RouterState {
    pub env: Env,
    pub token: Option<Arc<str>>,
    /// Permits only routes that read or rehearse.
    pub read_token: Option<Arc<str>>,
    /// Dry runs of readers and managers take turns, so that an operator's change waits for at most one of them.
    pub reader_turn: Arc<tokio::sync::Mutex<()>>,
    pub refusals: Arc<RefusalLog>,
    /// The last change that was recorded, and when.
    pub last_record: Arc<Mutex<(String, Duration)>>,
    pub client_timeout: Duration,
    /// Empty until Raft has started.
    pub node: Arc<ArcSwapOption<AdminState>>,
    pub events: Arc<EventLog>,
    pub vote_gate: Arc<Mutex<VoteGate>>,
}

impl RouterState {
    pub(crate) fn node(&self) -> Result<Arc<AdminState>, Problem> {
        self.node.load_full().ok_or_else(|| Problem::unavailable("the node is starting, or is standing by"))
    }
}
