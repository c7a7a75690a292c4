//! Routes requests with the node's active policy, and handles its failures.

use super::classes::Routed;
use super::request::{MAX_HEADER_BYTES, Masked, header_bytes};
use super::{
    Action, Memory, Operation, Ownership, RequestData, RequestSource, RouteRequest, native_route,
    validate_action,
};
use crate::counters::Cause;
use crate::fault::Fault;
use crate::policies::{Activation, Policies, should_log};
use crate::scenario;
use headwater_node_env::count;
use headwater_node_metadata::decision::OnFailure;
use headwater_node_metadata::{Digest, NodeId, State};
use std::sync::atomic::Ordering::Relaxed;

/// An action and its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteOutcome {
    /// What to do with the request.
    pub action: Action,
    /// The active policy, if there is one.
    pub policy: Option<Digest>,
    /// Why the policy failed, if it did.
    pub fallback: Option<Cause>,
    /// Whether the policy saw the request.
    pub used_request: bool,
}

impl Policies {
    /// Decides where a request goes. Never blocks, and may return a cached result. `is_node` reports whether a
    /// node exists.
    pub fn route(&self, input: RouteRequest<'_>, is_node: impl Fn(NodeId) -> bool) -> RouteOutcome {
        let native = || Action::Route(native_route(input.here, input.ownership));
        let active = self.active.load();
        let Some(active) = active.as_deref() else {
            return RouteOutcome { action: native(), policy: None, fallback: None, used_request: false };
        };

        count(&self.counters.routes);
        let pool = &active.routing;
        let digest = active.entry.digest;
        let used_request = pool.program().needs_request();
        let masked = input.request.filter(|_| used_request).map(|it| Masked(it, pool.program().fields()));
        let input = RouteRequest { request: masked.as_ref().map(|it| it as &dyn RequestSource), ..input };

        // Such a policy is never suspended, because one client's requests would then fail everyone's.
        let fails_closed = used_request && active.settings.on_failure == OnFailure::Refuse;
        let call = || {
            if input.request.is_some_and(|it| header_bytes(it, pool.program().headers()) > MAX_HEADER_BYTES) {
                let reason =
                    format!("the headers that the routing policy reads exceed {MAX_HEADER_BYTES} bytes");
                return Ok(Action::Reject(431, reason.into()));
            }
            pool.route_timed(&*self.options.clock, &self.counters, input, !fails_closed)
        };

        let replay_or_call = || {
            let now = self.options.clock.monotonic();
            pool.recent_faults.replay(input, pool.program(), now).map_or_else(call, Err)
        };
        let use_cache = active.settings.routes_purely(digest) && input.memory == Memory::Kept;
        let result = if use_cache { pool.cached(input, replay_or_call) } else { call() };

        let (action, fallback) = match result.and_then(|it| Ok(validate_action(it, input.here, is_node)?)) {
            Ok(action) => (action, None),
            Err(fault) => {
                self.route_failed(active, input, &fault);
                let action = match fails_closed {
                    true => Action::Reject(503, "the routing policy failed".into()),
                    false => native(),
                };
                (action, Some(fault.cause))
            }
        };
        RouteOutcome { action, policy: Some(digest), fallback, used_request }
    }

    /// Reports the final action for a request to the shadow policy, and records it in the request's class.
    pub fn routed(
        &self,
        operation: Operation,
        ownership: Ownership,
        action: &Action,
        request: Option<&dyn RequestSource>,
    ) {
        if matches!(action, Action::Reject(..)) {
            count(&self.counters.rejections);
        }
        if let Some(request) = request {
            self.record_request(operation, ownership, action, request);
        }
        self.shadow_request(operation, ownership, action, request);
    }

    /// Records what the node has done with a request in the request's class.
    pub fn record_request(
        &self,
        operation: Operation,
        ownership: Ownership,
        action: &Action,
        request: &dyn RequestSource,
    ) {
        let routed = Routed { operation, ownership, action, request };
        self.requests.record(self.options.clock.monotonic(), routed, || self.headers_in_use());
    }

    /// Reports the active policy's action for a request to the shadow policy.
    pub fn shadow_request(
        &self,
        operation: Operation,
        ownership: Ownership,
        action: &Action,
        request: Option<&dyn RequestSource>,
    ) {
        if let Some(shadow) = self.shadow.load().as_ref() {
            shadow.routed(operation, ownership, action, request);
        }
    }

    /// The headers that the active and the shadow policy read.
    fn headers_in_use(&self) -> Vec<String> {
        let active = self.active.load();
        let shadow = self.shadow.load();
        let pools = active.iter().map(|it| &it.routing).chain(shadow.iter().map(|it| &it.routing));
        pools.flat_map(|pool| pool.program().headers()).cloned().collect()
    }

    /// The number of requests that routing has rejected.
    pub fn rejections(&self) -> u64 {
        self.counters.rejections.load(Relaxed)
    }

    /// Whether the active policy sees requests.
    pub fn routes_by_request(&self) -> bool {
        self.active.load().as_ref().is_some_and(|active| active.routing.program().needs_request())
    }

    /// False while the policy of `state` could reject requests but is not loaded on this node.
    pub fn can_route(&self, state: &State) -> bool {
        let settings = state.policy_settings();
        !settings.may_reject_requests()
            || self.routes_with(state)
            || (settings.on_failure == OnFailure::Fallback && self.cannot_route(state))
    }

    #[cold]
    fn route_failed(&self, active: &Activation, input: RouteRequest<'_>, fault: &Fault) {
        active.entry.fault(fault.cause);
        let times = self.counters.route_fell_back(fault.cause);
        if should_log(times) {
            let policy = active.entry.digest;
            let cause = fault.cause.as_str();
            tracing::warn!(%policy, cause, times, "policy routing failed");
        }
        // The log entry copies the configuration, which is too costly for every request.
        let program = active.routing.program();
        let now = self.options.clock.monotonic();
        let depends_on_input = matches!(fault.cause, Cause::Trap | Cause::Fuel | Cause::Nonsense);
        if !depends_on_input || !active.routing.recent_faults.record(input, program, fault, now) {
            return;
        }
        self.record_failure(active.entry.digest, fault, || {
            let RouteRequest { here, operation, ownership, request, .. } = input;
            let request = request.map(|request| RequestData::capture(request, program));
            let details = request.as_ref().map(|request| format!(", {request}")).unwrap_or_default();
            let summary = format!("route {operation:?} at node {here}, {ownership:?}{details}");
            let config = active.settings.config.text();
            (summary, scenario::export_route(config, here, operation, ownership, request.unwrap_or_default()))
        });
    }
}
