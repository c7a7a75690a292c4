//! The components of a running node. Lower crates receive only the handles they need.

use crate::peer_service::LocalService;
use crate::session::Registration;
use crate::settings::Settings;
use arc_swap::ArcSwapOption;
use headwater_node_admin::{AdminState, Diagnosis, DiagnosisSources, Notices, SessionDemand};
use headwater_node_admin_api::Phase;
use headwater_node_control::{CollectionOutages, Controller, Erasures, Movement, Rebalance};
use headwater_node_env::Env;
use headwater_node_http::Frontend;
use headwater_node_metadata::{LockIdentity, NodeId, NodeInfo, Session, View};
use headwater_node_peer::PeerClient;
use headwater_node_policy::Policies;
use headwater_node_raft::Metadata;
use headwater_node_store::Stores;
use headwater_node_stream::{Deleter, Streams};
use headwater_node_subscriptions::Subscriptions;
use headwater_node_tls::Certificate;
use headwater_node_transport::Resolver;
use std::sync::Arc;
use tokio::sync::watch;

/// The components of a running node.
pub struct Components {
    /// This node.
    pub node: NodeId,
    /// The node's settings.
    pub settings: Settings,
    /// Clock, network and disk.
    pub env: Env,
    /// The replicated metadata.
    pub metadata: Metadata,
    /// The policy runtime.
    pub policies: Arc<Policies>,
    /// The shared store and the WAL store.
    pub stores: Stores,
    /// Guards deletions from them.
    pub deleter: Deleter,
    /// The node's lifecycle phase.
    pub phase: watch::Sender<Phase>,
    /// Whether an admin request needs a session.
    pub session_demand: SessionDemand,
    /// The streams of the current session. `None` between sessions.
    pub streams: Arc<ArcSwapOption<Streams>>,
    /// Progress and counters of transfers.
    pub movement: Arc<Movement>,
    /// Progress of the rebalance started on this node.
    pub rebalance: Rebalance,
    /// Progress of erasures.
    pub erasures: Arc<Erasures>,
    /// Failures of garbage collection.
    pub collection: Arc<CollectionOutages>,
    /// Handles client requests.
    pub frontend: Frontend,
    /// The subscription service.
    pub subscriptions: Subscriptions,
    /// The TLS certificates.
    pub certificates: Vec<Arc<Certificate>>,
    /// Resolves the names of peers.
    pub resolver: Arc<Resolver>,
    /// Collects findings for the diagnosis.
    pub notices: Arc<Notices>,
    /// Base URL for clients.
    pub address: String,
    /// Identity of the data directory lock.
    pub lock: LockIdentity,
    /// Random identifier of this process.
    pub nonce: u128,
}

impl Components {
    /// Builds an RPC client.
    pub(crate) fn peer_client(&self) -> PeerClient {
        let local = LocalService::new(self, None);
        PeerClient::new(self.node, self.env.clone(), self.metadata.clone(), Arc::new(local))
    }

    /// Builds a controller. All controllers of one node share their state.
    pub(crate) fn controller(&self) -> Arc<Controller> {
        Arc::new(Controller {
            max_open: self.settings.storage.max_open,
            lock: self.lock.clone(),
            env: self.env.clone(),
            metadata: self.metadata.clone(),
            stores: self.stores.clone(),
            deleter: self.deleter.clone(),
            policies: self.policies.clone(),
            peers: self.peer_client(),
            movement: self.movement.clone(),
            erasures: self.erasures.clone(),
            collection: self.collection.clone(),
            rebalance: self.rebalance.clone(),
        })
    }

    /// Builds the state of the admin API, with a new diagnosis.
    pub(crate) fn admin_state(&self) -> AdminState {
        let diagnosis = Arc::new(Diagnosis::new(DiagnosisSources {
            node: self.node,
            env: self.env.clone(),
            metadata: self.metadata.clone(),
            policies: self.policies.clone(),
            stores: self.stores.clone(),
            phase: self.phase.subscribe(),
            streams: self.streams.clone(),
            movement: self.movement.clone(),
            erasures: self.erasures.clone(),
            collection: self.collection.clone(),
            frontend: self.frontend.clone(),
            certificates: self.certificates.clone(),
            resolver: self.resolver.clone(),
            notices: self.notices.clone(),
        }));

        AdminState {
            node: self.node,
            env: self.env.clone(),
            metadata: self.metadata.clone(),
            policies: self.policies.clone(),
            stores: self.stores.clone(),
            store_url: self.settings.storage.store.clone(),
            phase: self.phase.subscribe(),
            session_demand: self.session_demand.clone(),
            streams: self.streams.clone(),
            peers: self.peer_client(),
            controller: self.controller(),
            frontend: self.frontend.clone(),
            subscriptions: self.subscriptions.clone(),
            certificates: self.certificates.clone(),
            diagnosis,
            token_limits: self.settings.access.token_limits(),
            last_dry_run: Default::default(),
        }
    }

    /// The data that this process registers with.
    pub fn registration(&self) -> Registration {
        let info = NodeInfo {
            address: self.address.clone(),
            slots: self.settings.node.slots,
            labels: self.settings.labels(),
            engine: headwater_node_metadata::Placement::engine(&*self.policies),
            protocol: self.metadata.protocol(),
            wal: self.settings.storage.wal_form.into(),
            lock: self.lock.clone(),
            evict_after: self.settings.cluster.evict_after,
        };
        Registration { node: self.node, nonce: self.nonce, info }
    }

    /// The registered session of this process.
    pub(crate) fn own_session(&self, view: &View) -> Option<Session> {
        view.node(self.node)?.live.as_ref().filter(|live| live.nonce == self.nonce).map(|live| live.session)
    }

    /// Waits until this process has registered, which it does only after it has verified the store.
    pub async fn registered(&self) {
        let has_registered = |view: &View| {
            self.own_session(view).is_some() || view.all_retired().any(|ended| ended.nonce == self.nonce)
        };
        self.metadata.wait_for(has_registered).await;
    }

    /// Warns about flags that the replicated node settings override.
    pub(crate) fn warn_of_ignored_flags(&self) {
        let view = self.metadata.view();
        let Some(node) = view.node(self.node) else { return };
        // The defaults do not count as explicit flags.
        if node.slots != self.settings.node.slots && self.settings.node.slots != 1 {
            tracing::warn!(
                flag = self.settings.node.slots,
                cluster = node.slots,
                "ignoring --slots: it applies only when it has changed, from cluster version 23; use `headwater slots`"
            );
        }
    }
}
