//! Released names and shapes, as conversions to the current ones. The product does not use them.

use crate::{Callbacks, DataDir, Metadata, Settings, StartError};
use bytes::Bytes;
use headwater_env::{BoxFuture, Env};
use headwater_metadata::{Digest, LogPoint, NodeId, Placement};
use headwater_node_transport::{self as transport, Service, Transport};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use headwater_node_transport::{Body, BoxError, PeerError};

/// Alias of [`ConsistencyStatus`](crate::ConsistencyStatus).
pub use crate::ConsistencyStatus as Standing;
/// Alias of [`KeepStateAction`](crate::KeepStateAction).
pub use crate::KeepStateAction as Kept;
/// Alias of [`StoreHealth`](crate::StoreHealth).
pub use crate::StoreHealth as StoreSeen;
/// Alias of [`UnresponsiveSession`](crate::UnresponsiveSession).
pub use crate::UnresponsiveSession as Silent;

/// Settings of a Raft member. `Options::new` has the defaults.
#[derive(Clone)]
pub struct Options {
    /// Address of the peer listener. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// `host:port` that other nodes connect to. Defaults to the listen address.
    pub advertise: Option<String>,
    /// `host:port` of peers to join through when the data directory is new. They also receive this member's
    /// address at every start.
    pub join: Vec<String>,
    /// Secret shared by all nodes, which authenticates every peer request. If empty, only the cluster id is
    /// checked.
    pub secret: Vec<u8>,
    /// Number of voters. The other members are learners.
    pub voters: usize,
    /// Eviction timeout that this member's sessions register with.
    pub evict_after: Duration,
    /// Whether this member, as leader, evicts sessions that miss heartbeats.
    pub evict: bool,
    /// How long a node with a new data directory tries to join.
    pub join_deadline: Duration,
    /// Number of log entries between snapshots.
    pub snapshot_every: u64,
    /// Log growth in bytes that also triggers a snapshot. A small state is snapshotted sooner.
    pub snapshot_bytes: u64,
    /// Entries retained behind a snapshot for lagging members, up to a quarter of `snapshot_bytes`.
    pub keep_entries: u64,
    /// Size limit of one entry in bytes, checked before it gets a sequence number.
    pub entry_limit: usize,
    /// Interval of the leader's Raft heartbeats. A voter starts an election after 15 to 18 intervals without
    /// one. The round trip between members should not exceed 1.5 intervals.
    pub raft_heartbeat: Duration,
    /// Watermark: an entry known to have been committed. A member behind it does not lead, because it was
    /// restored from an old copy or is still catching up.
    pub reached: Option<LogPoint>,
}

impl Options {
    /// The defaults, listening on `listen`.
    pub fn new(listen: SocketAddr) -> Options {
        let defaults = Settings::new(listen);
        Options {
            secret: Vec::new(),
            listen: defaults.listen,
            advertise: defaults.advertise,
            join: defaults.join,
            voters: defaults.voters,
            evict_after: defaults.evict_after,
            evict: defaults.evict,
            join_deadline: defaults.join_deadline,
            snapshot_every: defaults.snapshot_every,
            snapshot_bytes: defaults.snapshot_bytes,
            keep_entries: defaults.keep_entries,
            entry_limit: defaults.entry_limit,
            raft_heartbeat: defaults.raft_heartbeat,
            reached: defaults.reached,
        }
    }

    fn into_settings(self) -> (Settings, transport::Settings) {
        let settings = Settings {
            listen: self.listen,
            advertise: self.advertise,
            join: self.join,
            voters: self.voters,
            evict_after: self.evict_after,
            evict: self.evict,
            join_deadline: self.join_deadline,
            snapshot_every: self.snapshot_every,
            snapshot_bytes: self.snapshot_bytes,
            keep_entries: self.keep_entries,
            entry_limit: self.entry_limit,
            raft_heartbeat: self.raft_heartbeat,
            reached: self.reached,
            ..Settings::new(self.listen)
        };
        let secret = self.secret;
        let auth_timeout = self.evict_after;
        (settings, transport::Settings { secret, auth_timeout, ..Default::default() })
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The secret stays out of logs.
        f.debug_struct("Options")
            .field("listen", &self.listen)
            .field("advertise", &self.advertise)
            .field("join", &self.join)
            .field("voters", &self.voters)
            .finish_non_exhaustive()
    }
}

/// Callbacks into the node. Invoked from dedicated tasks, never from apply.
pub trait Hooks: Send + Sync + 'static {
    /// Called once for each upload of a policy that the state contains, in log order, whether it was applied,
    /// received in a snapshot or loaded at startup. May block to compile it.
    fn policy_arrived(&self, digest: Digest, component: &Bytes);

    /// Peer addresses (`host:port`) discovered outside Raft. Queried while there is no leader, because all
    /// members may have changed address at once.
    fn addresses(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async { Vec::new() })
    }

    /// Serves a client request forwarded by another node, with its original path and query.
    fn serve_forward(
        &self,
        request: http::Request<hyper::body::Incoming>,
    ) -> BoxFuture<'static, http::Response<Body>>;
}

struct HookCallbacks(Arc<dyn Hooks>);

impl Callbacks for HookCallbacks {
    fn policy_arrived(&self, digest: Digest, component: &Bytes) {
        self.0.policy_arrived(digest, component);
    }

    fn addresses(&self) -> BoxFuture<'_, Vec<String>> {
        self.0.addresses()
    }
}

impl Metadata {
    /// Opens the log and starts the Raft member and peer listener. Bootstraps the cluster after
    /// [`DataDir::found`], and joins it if the directory is new. `epoch`, raised above the directory's
    /// previous one if needed, orders this member's processes and their advertised addresses.
    pub fn start(
        mut dir: DataDir,
        options: Options,
        epoch: u64,
        env: Env,
        placement: Arc<dyn Placement>,
        hooks: Arc<dyn Hooks>,
    ) -> BoxFuture<'static, Result<Metadata, StartError>> {
        Box::pin(async move {
            let (settings, transport_settings) = options.into_settings();
            let transport = Transport::new(dir.env.clone(), dir.begin_process(epoch)?, transport_settings);
            for service in [Service::Rpc, Service::Forward] {
                let hooks = hooks.clone();
                transport.register(service, move |_, request| hooks.serve_forward(request));
            }
            Metadata::open(dir, settings, transport, env, placement, Arc::new(HookCallbacks(hooks))).await
        })
    }

    /// Forwards a client request to a node, without retries. Its path, query and headers reach
    /// [`Hooks::serve_forward`] unchanged.
    pub fn forward(
        &self,
        node: NodeId,
        request: http::Request<Body>,
    ) -> BoxFuture<'_, Result<http::Response<hyper::body::Incoming>, PeerError>> {
        match self.transport().book().serving(node, self.view().session_of(node)) {
            Some(peer) => self.transport().send(peer, request),
            None => Box::pin(async move { Err(PeerError::UnknownNode(node)) }),
        }
    }
}
