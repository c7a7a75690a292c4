//! Calls the policy and turns its rejections into responses.

use super::validate::{self, Route};
use super::{InView, PolicyInput, client_address};
use crate::error::{Problem, RETRY_AFTER};
use crate::request::Sender;
use crate::target;
use headwater_node_env::{Backoff, count};
use headwater_node_metadata::{Effective, View, canonical_name};
use headwater_node_policy::{Action, Decision, Operation, Ownership, RouteRequest};
use headwater_node_protocol::headers::is_proxied;
use http::Method;
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for this node to load the active policy.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);
const HIDDEN_CLIENT: &str = "the policy rejects some addresses, and this request may be from one, through a proxy. \
    Name every proxy in the node's --trusted-proxy, and have it send X-Forwarded-For";

impl PolicyInput<'_> {
    /// Returns the current view once requests can be routed under it.
    pub(crate) async fn view(&self, deadline: Duration) -> Result<Arc<View>, Problem> {
        let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(100));
        let mut deadline = deadline;
        loop {
            let view = self.shared.log.view();
            if self.shared.policies.can_route(&view) {
                return Ok(view);
            }
            drop(view);

            let clock = &self.shared.env.clock;
            let now = clock.monotonic();
            deadline = deadline.min(now + LOAD_TIMEOUT);
            if now >= deadline {
                return Err(Problem::unavailable(
                    "the active policy is not loaded on this node",
                    RETRY_AFTER,
                ));
            }
            clock.sleep(backoff.next_delay()).await;
        }
    }

    /// Routes the request. Fails if the policy rejects it. Otherwise, the caller records what it does with it.
    pub(crate) fn route(
        &self,
        view: &View,
        operation: Operation,
        ownership: Ownership,
    ) -> Result<Route, Problem> {
        let policies = &self.shared.policies;
        let source = InView { request: self, view };
        let route = validate::route(self.shared.node, ownership, |memory, here| {
            let request = RouteRequest { here, operation, ownership, memory, request: Some(&source) };
            policies.route(request, |node| view.session_of(node).is_some())
        });

        if route.overruled {
            count(&self.shared.counters.overruled);
        }
        if let Action::Reject(status, reason) = &route.action {
            policies.routed(operation, ownership, &route.action, Some(&source));
            return Err(Problem::rejected(*status, reason));
        }

        policies.shadow_request(operation, ownership, &route.action, Some(&source));
        if route.used_request && self.passes_for_its_proxy(view, operation, ownership) {
            return Err(Problem::rejected(403, HIDDEN_CLIENT));
        }
        Ok(route)
    }

    /// Whether the policy may have admitted the request only for an address that is not the client's.
    fn passes_for_its_proxy(&self, view: &View, operation: Operation, ownership: Ownership) -> bool {
        let Some(connection) = self.connection.filter(|_| self.sender == Sender::Client) else {
            return false;
        };
        let headers = &self.head.headers;
        if !is_proxied(headers) {
            return false;
        }

        let trusted = &self.shared.settings.trusted_proxies;
        let clients = client_address::alternatives(connection.remote, headers, trusted);
        let here = self.shared.node;
        let source = InView { request: self, view };
        let request = RouteRequest::new(here, operation, ownership, Some(&source));
        self.shared.policies.rejects_any_client(request, clients)
    }

    /// Records what this node does with a request. That may differ from its route, because not every request can be
    /// redirected.
    pub(crate) fn record(&self, operation: Operation, route: &Route, done: &Action) {
        self.shared.policies.record_request(operation, route.ownership, done, self);
    }

    /// A fork exposes the data of its source, so the policy must not reject a read of the source.
    pub(crate) fn admit_fork(&self, view: &View, source: &str) -> Result<(), Problem> {
        let effective = view.stream_by_name(source).map_or(Effective::Unregistered, |it| view.effective(it));
        PolicyInput { path: &canonical_name(source), ..*self }.admit(
            view,
            Operation::Read,
            target::ownership(effective),
        )
    }

    /// Any node serves the subscription API, so only a rejection applies to it.
    pub(crate) async fn admit_reserved(&self, deadline: Duration) -> Result<(), Problem> {
        let operation = match self.head.method {
            Method::PUT | Method::PATCH => Operation::Create,
            Method::POST => Operation::Append,
            Method::DELETE => Operation::Delete,
            _ => Operation::Read,
        };
        self.admit(&*self.view(deadline).await?, operation, Ownership::Unregistered)
    }

    /// Fails if the policy rejects this operation on the stream with this canonical name.
    pub(crate) async fn admit_as(
        &self,
        operation: Operation,
        name: &str,
        deadline: Duration,
    ) -> Result<(), Problem> {
        let view = self.view(deadline).await?;
        PolicyInput { path: name, ..*self }.admit(&view, operation, Ownership::Unregistered)
    }

    fn admit(&self, view: &View, operation: Operation, ownership: Ownership) -> Result<(), Problem> {
        if self.shared.policies.routes_by_request() {
            let route = self.route(view, operation, ownership)?;
            self.record(operation, &route, &Action::Route(Decision::Here));
        }
        Ok(())
    }
}
