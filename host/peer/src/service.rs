//! The server side of node RPCs.

use crate::page::{Extent, Page, PageError, PageRequest};
use crate::rpc::{Rpc, read_body, response, status, unsupported};
use crate::{
    BalanceReport, Excerpt, ExcerptRequest, ForwardBody, NodeReport, StoreComparison, TrafficCounters,
    WakeError, Watermarks,
};
use bytes::Bytes;
use headwater_node_env::BoxFuture;
use headwater_node_metadata::{
    CloseReason, Digest, Interest, Position, Session, StreamId, SubscriptionId, Tails,
};
use headwater_node_policy::{ClassFilter, ClassReport, Failure, Findings, ShadowVerdict};
use headwater_node_stream::{Flow, FlowKey, ReadFlow, StreamLoad};
use headwater_node_transport::{Service, Transport};
use http::{Request, Response, StatusCode};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The local state that a node reports to its peers and to itself.
pub trait PeerService: Send + Sync + 'static {
    /// The policies compiled on this node.
    fn ready_policies(&self) -> BTreeSet<Digest>;
    /// The activation index of the active policy, unless a restart would replay an earlier policy.
    fn settled_since(&self) -> Option<u64>;
    /// The tail of a stream that is open on this node.
    fn tail(&self, stream: StreamId) -> BoxFuture<'_, Option<Position>>;
    /// The reason of a stream's close, even an uncommitted one. `None` unless this node knows it to be closed.
    fn ending(&self, stream: StreamId) -> Option<Option<CloseReason>>;
    /// The busiest streams. `None` without a session.
    fn busiest(&self) -> Option<Vec<(StreamId, StreamLoad)>>;
    /// This node's part of each stream's traffic. `None` without a session or with statistics off.
    fn flows(&self) -> Option<Vec<(FlowKey, Flow)>>;
    /// The rates at which this node sends each stream to its clients.
    fn read_flows(&self) -> Option<Vec<(StreamId, ReadFlow)>>;
    /// Recent request counters with their ages, oldest first. `None` while the node is starting.
    fn traffic_history(&self) -> Option<Vec<(Duration, TrafficCounters)>>;
    /// The shadow policy and its results.
    fn findings(&self) -> Option<(Digest, Findings)>;
    /// The shadow policy, and the classes of the requests on which it differs.
    fn shadow_classes(&self) -> Option<(Digest, ClassReport<ShadowVerdict>)>;
    /// The running recoveries, with the time since each last advanced. `None` without a session.
    fn recoveries(&self) -> Option<BTreeMap<Session, Duration>>;
    /// Recent failed policy calls.
    fn policy_failures(&self) -> Vec<Failure>;
    /// How often each policy has failed on this node.
    fn policy_faults(&self) -> BTreeMap<Digest, u64>;
    /// The classes of the requests that this node has routed.
    fn request_classes(&self, filter: &ClassFilter) -> ClassReport;
    /// Why the last attempt to transfer a stream failed.
    fn blocked_transfer(&self, stream: StreamId) -> Option<String>;
    /// The number of blocked transfers by reason.
    fn blocked_transfers(&self) -> BTreeMap<String, u64>;
    /// Policy violations and the state of automatic rebalancing. Empty except on the leader.
    fn balance(&self) -> BalanceReport;
    /// Waits until the local view has the entry at `index`, or else everything that is committed. `None` if that
    /// fails.
    fn catch_up(&self, index: Option<u64>) -> BoxFuture<'_, Option<()>>;
    /// The node's problems and request counters. `None` while it is starting.
    fn report(&self) -> BoxFuture<'_, Option<NodeReport>>;
    /// Whether the node runs with `--auth required`.
    fn requires_tokens(&self) -> bool;
    /// The newest bytes of a stream. `None` without a session.
    fn excerpt(&self, request: ExcerptRequest) -> BoxFuture<'_, Option<Excerpt>>;
    /// Consecutive messages of a stream. `None` without a session.
    fn page(&self, request: PageRequest, extent: Extent) -> BoxFuture<'_, Option<Result<Page, PageError>>>;
    /// Whether this node's store has the caller's marker. `None` stands for a caller whose store is full.
    fn compare_store(&self, marker: Option<u128>) -> BoxFuture<'_, StoreComparison>;
    /// Deletes the session's copies of deleted data, and returns the session or why that failed. `None` without a
    /// session.
    fn erase_session(&self) -> BoxFuture<'_, Option<Result<Session, String>>>;
    /// Starts to release idle streams, because the caller is low on memory. `None` without a session.
    fn release_idle(&self) -> Option<()>;
    /// Restarts the waits of all close timers, because the caller is refusing writers. `None` without a session.
    fn record_outage(&self) -> Option<()>;
    /// Durable tails that are ahead of the metadata. `None` without a session.
    fn uncommitted_tails(&self, interest: &Interest) -> Option<Tails>;
    /// The last failed wake of each subscription on this node. `None` while it is starting.
    fn wake_errors(&self) -> Option<BTreeMap<SubscriptionId, WakeError>>;
}

/// Serves the RPCs of other nodes with `service`, replacing any earlier one.
pub fn register(transport: &Transport, service: Arc<dyn PeerService>, watermarks: Arc<Watermarks>) {
    transport.register(Service::Rpc, move |_, request| {
        let service = service.clone();
        let watermarks = watermarks.clone();
        Box::pin(async move { serve(&*service, &watermarks, request).await })
    });
}

async fn serve(
    service: &dyn PeerService,
    watermarks: &Watermarks,
    request: Request<impl http_body::Body<Data = Bytes> + Unpin>,
) -> Response<ForwardBody> {
    let Some(rpc) = Rpc::parse(request.uri().path()) else { return unsupported() };

    match rpc {
        Rpc::ReadyPolicies => response(Some(service.ready_policies())),
        Rpc::Settled => response(service.settled_since()),
        Rpc::Tail(stream) => response(service.tail(stream).await),
        Rpc::Ending(stream) => response(service.ending(stream)),
        Rpc::Busiest => response(service.busiest()),
        Rpc::Recoveries => response(service.recoveries()),
        Rpc::Flows => response(service.flows()),
        Rpc::ReadFlows => response(service.read_flows()),
        Rpc::TrafficHistory => response(service.traffic_history()),
        Rpc::Version => response(Some(crate::versions::OWN)),
        Rpc::Findings => response(service.findings()),
        Rpc::ShadowClasses => response(service.shadow_classes()),
        Rpc::Seen(index) => {
            watermarks.hear(index);
            response(Some(()))
        }
        Rpc::Held(stream) => response(service.blocked_transfer(stream)),
        Rpc::AllHeld => response(Some(service.blocked_transfers())),
        Rpc::Ahead => {
            response(decode(request).await.and_then(|interest| service.uncommitted_tails(&interest)))
        }
        Rpc::Balance => response(Some(service.balance())),
        Rpc::PolicyFailures => response(Some(service.policy_failures())),
        Rpc::PolicyFaults => response(Some(service.policy_faults())),
        Rpc::RequestClasses => response(decode(request).await.map(|filter| service.request_classes(&filter))),
        Rpc::CatchUp => response(service.catch_up(None).await),
        Rpc::CatchUpTo(index) => response(service.catch_up(Some(index)).await),
        Rpc::EraseSession => response(service.erase_session().await),
        Rpc::ReleaseIdle => response(service.release_idle()),
        Rpc::Outage => response(service.record_outage()),
        Rpc::Report => response(service.report().await),
        Rpc::RequiresTokens => response(Some(service.requires_tokens())),
        Rpc::Excerpt => match decode(request).await {
            Some(excerpt) => response(service.excerpt(excerpt).await),
            None => unsupported(),
        },
        Rpc::Page => match decode(request).await {
            Some(page) => response(service.page(page, Extent::Preview).await),
            None => unsupported(),
        },
        Rpc::WholePage => match decode(request).await {
            Some(page) => response(service.page(page, Extent::Whole).await),
            None => unsupported(),
        },
        Rpc::WakeErrors => response(service.wake_errors()),
        Rpc::CompareStore => match decode(request).await {
            Some(marker) => response(Some(service.compare_store(marker).await)),
            None => status(StatusCode::BAD_REQUEST),
        },
    }
}

async fn decode<T: DeserializeOwned>(
    request: Request<impl http_body::Body<Data = Bytes> + Unpin>,
) -> Option<T> {
    postcard::from_bytes(&read_body(request.into_body()).await?).ok()
}
