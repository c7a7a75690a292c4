//! Handles node RPCs from this node's components.

use crate::Components;
use arc_swap::ArcSwapOption;
use headwater_node_admin::Diagnosis;
use headwater_node_control::Movement;
use headwater_node_env::BoxFuture;
use headwater_node_metadata::{
    CloseReason, Digest, Interest, Position, Session, StreamId, SubscriptionId, Tails,
};
use headwater_node_peer::{
    BalanceReport, Excerpt, ExcerptRequest, Extent, NodeReport, Page, PageError, PageRequest, PeerService,
    StoreComparison, TrafficCounters, WakeError,
};
use headwater_node_policy::{ClassFilter, ClassReport, Failure, Findings, Policies, ShadowVerdict};
use headwater_node_raft::Metadata;
use headwater_node_store::Stores;
use headwater_node_stream::{Flow, FlowKey, ReadFlow, StreamLoad, Streams};
use headwater_node_subscriptions::Subscriptions;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct LocalService {
    pub policies: Arc<Policies>,
    pub streams: Arc<ArcSwapOption<Streams>>,
    pub movement: Arc<Movement>,
    pub stores: Stores,
    /// `None` while Raft starts, during which the node already serves RPCs.
    pub metadata: Option<Metadata>,
    /// `None` until the node has started.
    pub subscriptions: Option<Subscriptions>,
    /// Set when the node has started, and only for requests from other nodes.
    pub diagnosis: Option<Arc<Diagnosis>>,
    pub requires_tokens: bool,
}

impl LocalService {
    /// The service of a node that has started.
    pub(crate) fn new(parts: &Components, diagnosis: Option<Arc<Diagnosis>>) -> LocalService {
        LocalService {
            policies: parts.policies.clone(),
            streams: parts.streams.clone(),
            movement: parts.movement.clone(),
            stores: parts.stores.clone(),
            metadata: Some(parts.metadata.clone()),
            subscriptions: Some(parts.subscriptions.clone()),
            diagnosis,
            requires_tokens: parts.settings.access.is_required(),
        }
    }
}

impl PeerService for LocalService {
    fn ready_policies(&self) -> BTreeSet<Digest> {
        self.policies.ready().into_iter().collect()
    }

    fn settled_since(&self) -> Option<u64> {
        self.metadata.as_ref()?.settled_since()
    }

    fn tail(&self, stream: StreamId) -> BoxFuture<'_, Option<Position>> {
        Box::pin(async move { Some(self.streams.load_full()?.look(stream).await.ok()?.tail) })
    }

    fn ending(&self, stream: StreamId) -> Option<Option<CloseReason>> {
        self.streams.load_full()?.ending(stream)
    }

    fn busiest(&self) -> Option<Vec<(StreamId, StreamLoad)>> {
        Some(self.streams.load_full()?.busiest())
    }

    fn flows(&self) -> Option<Vec<(FlowKey, Flow)>> {
        self.streams.load_full()?.flows()
    }

    fn read_flows(&self) -> Option<Vec<(StreamId, ReadFlow)>> {
        Some(self.streams.load_full()?.read_flows())
    }

    fn traffic_history(&self) -> Option<Vec<(Duration, TrafficCounters)>> {
        Some(self.diagnosis.as_ref()?.traffic_history())
    }

    fn recoveries(&self) -> Option<BTreeMap<Session, Duration>> {
        Some(self.streams.load_full()?.recoveries())
    }

    fn findings(&self) -> Option<(Digest, Findings)> {
        self.policies.findings()
    }

    fn shadow_classes(&self) -> Option<(Digest, ClassReport<ShadowVerdict>)> {
        self.policies.shadow_classes()
    }

    fn policy_failures(&self) -> Vec<Failure> {
        let real = self.policies.failures();
        let mut predicted = self.policies.dry_run_failures();
        // A failure that has since happened is listed once.
        predicted
            .retain(|dry| !real.iter().any(|it| it.policy == dry.policy && dry.input.ends_with(&it.input)));
        [real, predicted].concat()
    }

    fn policy_faults(&self) -> BTreeMap<Digest, u64> {
        self.policies.fault_counts()
    }

    fn request_classes(&self, filter: &ClassFilter) -> ClassReport {
        self.policies.request_classes(filter)
    }

    fn blocked_transfer(&self, stream: StreamId) -> Option<String> {
        self.movement.why(stream)
    }

    fn blocked_transfers(&self) -> BTreeMap<String, u64> {
        self.movement.held()
    }

    fn balance(&self) -> BalanceReport {
        self.movement.balance()
    }

    fn catch_up(&self, index: Option<u64>) -> BoxFuture<'_, Option<()>> {
        Box::pin(async move {
            let metadata = self.metadata.as_ref()?;
            let Some(index) = index else { return metadata.barrier().await.ok() };

            metadata.wait_for(|view| view.index() >= index).await;
            Some(())
        })
    }

    fn requires_tokens(&self) -> bool {
        self.requires_tokens
    }

    fn report(&self) -> BoxFuture<'_, Option<NodeReport>> {
        Box::pin(async { Some(self.diagnosis.as_ref()?.report().await) })
    }

    fn excerpt(&self, request: ExcerptRequest) -> BoxFuture<'_, Option<Excerpt>> {
        Box::pin(async move { Some(request.read(&*self.streams.load_full()?).await) })
    }

    fn page(&self, request: PageRequest, extent: Extent) -> BoxFuture<'_, Option<Result<Page, PageError>>> {
        Box::pin(async move { Some(request.read(&*self.streams.load_full()?, extent).await) })
    }

    fn compare_store(&self, marker: Option<u128>) -> BoxFuture<'_, StoreComparison> {
        Box::pin(async move {
            let result = crate::store_check::respond(&self.stores, marker).await;
            StoreComparison { session: self.streams.load_full().map(|streams| streams.session()), result }
        })
    }

    fn erase_session(&self) -> BoxFuture<'_, Option<Result<Session, String>>> {
        Box::pin(async {
            let streams = self.streams.load_full()?;
            Some(streams.erase_session().await.map(|()| streams.session()).map_err(|error| error.to_string()))
        })
    }

    fn record_outage(&self) -> Option<()> {
        self.streams.load_full().map(|streams| streams.record_outage())
    }

    fn release_idle(&self) -> Option<()> {
        self.streams.load_full().map(|streams| streams.release_idle())
    }

    fn uncommitted_tails(&self, interest: &Interest) -> Option<Tails> {
        self.streams.load_full().map(|streams| headwater_node_subscriptions::ends(&streams, interest))
    }

    fn wake_errors(&self) -> Option<BTreeMap<SubscriptionId, WakeError>> {
        Some(self.subscriptions.as_ref()?.wake_errors())
    }
}
