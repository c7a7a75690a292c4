//! The client side of node RPCs.

use crate::page::{Extent, Page, PageError, PageRequest};
use crate::rpc::{self, Rpc};
use crate::versions::KnownVersions;
use crate::{
    BalanceReport, ClusterPeers, ClusterTraffic, Excerpt, ExcerptRequest, ForwardBody, NodeReport,
    PeerService, Peers, TrafficCounters, WakeError,
};
use futures_util::future::join_all;
use headwater_node_env::{BoxFuture, Env};
use headwater_node_metadata::version::V23;
use headwater_node_metadata::{
    CloseReason, Digest, Interest, NodeId, Position, Session, StreamId, SubscriptionId, Tails,
};
use headwater_node_policy::{ClassFilter, ClassReport, Failure, Findings, ShadowVerdict};
use headwater_node_raft::Metadata;
use headwater_node_stream::{ReadFlow, StreamLoad};
use headwater_node_transport::{PeerError, Transport, rpc_method};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than a session tries to erase, so that its own error is the one reported.
const ERASE_TIMEOUT: Duration = Duration::from_secs(25);

/// Why an RPC returned no value.
#[derive(Debug, thiserror::Error)]
pub enum RpcError {
    /// The node has no such value.
    #[error("peer has no such value")]
    NotFound,
    /// The node's build does not know the RPC.
    #[error("peer does not support this request; run the same build on all nodes")]
    Unsupported,
    /// The node did not respond in time.
    #[error("peer request timed out")]
    Timeout,
    /// The request could not be delivered.
    #[error(transparent)]
    Transport(#[from] PeerError),
    /// The node rejected the request.
    #[error("peer responded with status {0}")]
    Status(StatusCode),
    /// The response could not be read.
    #[error("peer response is truncated or too large")]
    Body,
    /// The response has an unknown format.
    #[error("failed to decode peer response: {0}")]
    Decode(#[from] postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>),
}

/// One result for each registered node.
pub type PerNode<T> = BTreeMap<NodeId, Result<T, RpcError>>;

/// Calls [`PeerService`] on any node, with a timeout. Calls to the local node skip the network.
#[derive(Clone)]
pub struct PeerClient {
    node: NodeId,
    pub(crate) env: Env,
    pub(crate) metadata: Metadata,
    peers: ClusterPeers,
    local: Arc<dyn PeerService>,
    pub(crate) versions: Arc<KnownVersions>,
}

impl PeerClient {
    /// Creates the client of `node`, whose own service is `local`.
    pub fn new(node: NodeId, env: Env, metadata: Metadata, local: Arc<dyn PeerService>) -> PeerClient {
        let peers = ClusterPeers::new(metadata.clone());
        PeerClient { node, env, metadata, peers, local, versions: Arc::default() }
    }

    /// See [`PeerService::ready_policies`].
    pub async fn ready_policies(&self) -> PerNode<BTreeSet<Digest>> {
        self.broadcast(Rpc::ReadyPolicies, || Some(self.local.ready_policies())).await
    }

    /// See [`PeerService::settled_since`].
    pub async fn settled_since(&self) -> PerNode<u64> {
        self.broadcast(Rpc::Settled, || self.local.settled_since()).await
    }

    /// See [`PeerService::findings`].
    pub async fn findings(&self) -> PerNode<(Digest, Findings)> {
        self.broadcast(Rpc::Findings, || self.local.findings()).await
    }

    /// See [`PeerService::shadow_classes`].
    pub async fn shadow_classes(&self) -> PerNode<(Digest, ClassReport<ShadowVerdict>)> {
        self.broadcast(Rpc::ShadowClasses, || self.local.shadow_classes()).await
    }

    /// See [`PeerService::policy_failures`].
    pub async fn policy_failures(&self) -> PerNode<Vec<Failure>> {
        self.broadcast(Rpc::PolicyFailures, || Some(self.local.policy_failures())).await
    }

    /// See [`PeerService::policy_faults`].
    pub async fn policy_faults(&self) -> PerNode<BTreeMap<Digest, u64>> {
        self.broadcast(Rpc::PolicyFaults, || Some(self.local.policy_faults())).await
    }

    /// See [`PeerService::request_classes`].
    pub async fn request_classes(&self, filter: &ClassFilter) -> PerNode<ClassReport> {
        self.call_each(|node| async move {
            let local = async { Some(self.local.request_classes(filter)) };
            self.call_with(node, Rpc::RequestClasses, rpc::encode(filter), local).await
        })
        .await
    }

    /// Waits until the other nodes have everything that the local view has.
    pub async fn catch_up(&self) -> PerNode<()> {
        let view = self.metadata.view();
        // An index saves each node a round trip to the quorum, but earlier releases do not take one.
        let rpc = if view.version() >= V23 { Rpc::CatchUpTo(view.index()) } else { Rpc::CatchUp };
        drop(view);

        self.broadcast(rpc, || Some(())).await
    }

    /// See [`PeerService::release_idle`].
    pub async fn release_idle(&self) -> PerNode<()> {
        self.broadcast(Rpc::ReleaseIdle, || self.local.release_idle()).await
    }

    /// The busiest streams of all nodes that respond.
    pub async fn busiest(&self) -> BTreeMap<StreamId, StreamLoad> {
        self.broadcast(Rpc::Busiest, || self.local.busiest())
            .await
            .into_values()
            .flatten()
            .flatten()
            .collect()
    }

    /// The traffic of all streams.
    pub fn traffic(&self) -> BoxFuture<'_, ClusterTraffic> {
        Box::pin(async {
            let reports = self.broadcast(Rpc::Flows, || self.local.flows()).await;
            let view = self.metadata.view();
            self.env.blocking(move || ClusterTraffic::combine(&view, reports)).await
        })
    }

    /// See [`PeerService::read_flows`].
    pub fn read_flows(&self) -> BoxFuture<'_, PerNode<Vec<(StreamId, ReadFlow)>>> {
        Box::pin(self.broadcast(Rpc::ReadFlows, || self.local.read_flows()))
    }

    /// See [`PeerService::traffic_history`]. For other nodes only.
    pub async fn traffic_history(&self, node: NodeId) -> Result<Vec<(Duration, TrafficCounters)>, RpcError> {
        self.call(node, Rpc::TrafficHistory, async { None }).await
    }

    /// See [`PeerService::recoveries`].
    pub async fn recoveries(&self, node: NodeId) -> Result<BTreeMap<Session, Duration>, RpcError> {
        self.call(node, Rpc::Recoveries, async { self.local.recoveries() }).await
    }

    /// See [`PeerService::tail`].
    pub async fn tail(&self, owner: NodeId, stream: StreamId) -> Result<Position, RpcError> {
        self.call(owner, Rpc::Tail(stream), self.local.tail(stream)).await
    }

    /// See [`PeerService::ending`].
    pub async fn ending(&self, owner: NodeId, stream: StreamId) -> Result<Option<CloseReason>, RpcError> {
        self.call(owner, Rpc::Ending(stream), async { self.local.ending(stream) }).await
    }

    /// See [`PeerService::blocked_transfer`].
    pub async fn blocked_transfer(&self, source: NodeId, stream: StreamId) -> Result<String, RpcError> {
        self.call(source, Rpc::Held(stream), async { self.local.blocked_transfer(stream) }).await
    }

    /// See [`PeerService::blocked_transfers`].
    pub async fn blocked_transfers(&self, source: NodeId) -> Result<BTreeMap<String, u64>, RpcError> {
        self.call(source, Rpc::AllHeld, async { Some(self.local.blocked_transfers()) }).await
    }

    /// See [`PeerService::balance`].
    pub async fn balance(&self, leader: NodeId) -> Result<BalanceReport, RpcError> {
        self.call(leader, Rpc::Balance, async { Some(self.local.balance()) }).await
    }

    /// See [`PeerService::report`]. For other nodes only.
    pub async fn report(&self, node: NodeId) -> Result<NodeReport, RpcError> {
        self.call(node, Rpc::Report, async { None }).await
    }

    /// See [`PeerService::requires_tokens`].
    pub async fn requires_tokens(&self) -> PerNode<bool> {
        self.broadcast(Rpc::RequiresTokens, || Some(self.local.requires_tokens())).await
    }

    /// See [`PeerService::excerpt`].
    pub async fn excerpt(&self, node: NodeId, request: ExcerptRequest) -> Result<Excerpt, RpcError> {
        let local = async { self.local.excerpt(request).await };
        self.call_with(node, Rpc::Excerpt, rpc::encode(&request), local).await
    }

    /// See [`PeerService::page`].
    pub async fn page(
        &self,
        node: NodeId,
        request: PageRequest,
        extent: Extent,
    ) -> Result<Result<Page, PageError>, RpcError> {
        let local = async { self.local.page(request, extent).await };
        let call = if extent == Extent::Whole { Rpc::WholePage } else { Rpc::Page };
        self.call_with(node, call, rpc::encode(&request), local).await
    }

    /// See [`PeerService::wake_errors`].
    pub async fn wake_errors(&self) -> PerNode<BTreeMap<SubscriptionId, WakeError>> {
        self.broadcast(Rpc::WakeErrors, || self.local.wake_errors()).await
    }

    /// See [`PeerService::erase_session`].
    pub async fn erase_session(&self, node: NodeId) -> Result<Result<Session, String>, RpcError> {
        let call = self.dispatch(node, Rpc::EraseSession, rpc::encode(&()), self.local.erase_session());
        self.env.timeout(ERASE_TIMEOUT, call).await.ok_or(RpcError::Timeout)?
    }

    /// Whether a node is running and reachable.
    pub async fn is_reachable(&self, node: NodeId) -> bool {
        // The protocol has no ping. This RPC is cheap and always has a value.
        self.blocked_transfers(node).await.is_ok()
    }

    async fn broadcast<T: DeserializeOwned>(&self, rpc: Rpc, local: impl Fn() -> Option<T>) -> PerNode<T> {
        let local = &local;
        self.call_each(|node| self.call(node, rpc, async move { local() })).await
    }

    /// Calls all registered nodes at once.
    async fn call_each<T, F>(&self, call: impl Fn(NodeId) -> F) -> PerNode<T>
    where
        F: Future<Output = Result<T, RpcError>>,
    {
        let nodes = Vec::from_iter(self.metadata.view().sessions().map(|live| live.session.node));
        let results = join_all(nodes.iter().copied().map(call)).await;
        nodes.into_iter().zip(results).collect()
    }

    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        node: NodeId,
        rpc: Rpc,
        local: impl Future<Output = Option<T>>,
    ) -> Result<T, RpcError> {
        self.call_with(node, rpc, rpc::encode(&()), local).await
    }

    async fn call_with<T: DeserializeOwned>(
        &self,
        node: NodeId,
        rpc: Rpc,
        body: ForwardBody,
        local: impl Future<Output = Option<T>>,
    ) -> Result<T, RpcError> {
        self.env.timeout(RPC_TIMEOUT, self.dispatch(node, rpc, body, local)).await.ok_or(RpcError::Timeout)?
    }

    async fn dispatch<T: DeserializeOwned>(
        &self,
        node: NodeId,
        rpc: Rpc,
        body: ForwardBody,
        local: impl Future<Output = Option<T>>,
    ) -> Result<T, RpcError> {
        if node == self.node {
            return local.await.ok_or(RpcError::NotFound);
        }
        send(&self.peers, node, rpc, body).await
    }
}

/// Announces this node's applied index to another node. The caller sets the timeout.
pub(crate) async fn announce_index(peers: &dyn Peers, node: NodeId, index: u64) -> Result<(), RpcError> {
    send(peers, node, Rpc::Seen(index), rpc::encode(&())).await
}

/// Calls [`PeerService::record_outage`] on another node. The caller sets the timeout.
pub async fn announce_outage(peers: &dyn Peers, node: NodeId) -> Result<(), RpcError> {
    send(peers, node, Rpc::Outage, rpc::encode(&())).await
}

/// Calls [`PeerService::uncommitted_tails`] on another node. The caller sets the timeout.
pub async fn uncommitted_tails(
    peers: &dyn Peers,
    node: NodeId,
    interest: &Interest,
) -> Result<Tails, RpcError> {
    send(peers, node, Rpc::Ahead, rpc::encode(interest)).await
}

/// Calls [`PeerService::requires_tokens`] on the member at `address`. The caller need not have joined the cluster.
pub async fn requires_tokens_at(env: &Env, transport: &Transport, address: &str) -> Result<bool, RpcError> {
    let call = async {
        let response =
            transport.send_to_address(address, request(Rpc::RequiresTokens, rpc::encode(&()))).await?;
        decode(response.map(|body| body.map_err(Into::into).boxed_unsync())).await
    };
    env.timeout(RPC_TIMEOUT, call).await.ok_or(RpcError::Timeout)?
}

fn send<T: DeserializeOwned>(
    peers: &dyn Peers,
    node: NodeId,
    rpc: Rpc,
    body: ForwardBody,
) -> BoxFuture<'_, Result<T, RpcError>> {
    Box::pin(async move { decode(peers.forward(node, request(rpc, body)).await?).await })
}

pub(crate) fn request(rpc: Rpc, body: ForwardBody) -> Request<ForwardBody> {
    Request::builder().method(rpc_method()).uri(rpc.path()).body(body).expect("RPC paths are valid URIs")
}

pub(crate) async fn decode<T: DeserializeOwned>(response: Response<ForwardBody>) -> Result<T, RpcError> {
    match response.status() {
        StatusCode::OK => {
            let body = rpc::read_body(response.into_body()).await.ok_or(RpcError::Body)?;
            Ok(postcard::from_bytes(&body)?)
        }
        StatusCode::NOT_FOUND => Err(RpcError::NotFound),
        StatusCode::NOT_IMPLEMENTED => Err(RpcError::Unsupported),
        status => Err(RpcError::Status(status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FixedResponse(fn() -> Response<ForwardBody>);

    impl Peers for FixedResponse {
        fn forward(
            &self,
            _: NodeId,
            _: Request<ForwardBody>,
        ) -> BoxFuture<'_, Result<Response<ForwardBody>, PeerError>> {
            Box::pin(async { Ok(self.0()) })
        }

        fn tell_seen(&self, _: NodeId, _: u64) -> BoxFuture<'_, bool> {
            Box::pin(async { false })
        }
    }

    #[tokio::test]
    async fn unsupported_rpc_differs_from_a_missing_value() {
        let result = announce_index(&FixedResponse(rpc::unsupported), NodeId(1), 1).await;
        assert!(matches!(result, Err(RpcError::Unsupported)), "{result:?}");
        let result = announce_index(&FixedResponse(|| rpc::response::<()>(None)), NodeId(1), 1).await;
        assert!(matches!(result, Err(RpcError::NotFound)), "{result:?}");
    }
}
