//! Sends a request to another node, by redirect where that is safe and by forwarding otherwise.

use super::{Router, redirect};
use crate::body::Body;
use crate::error::{OWNER_UNREACHABLE, Problem, RETRY_AFTER};
use crate::exchange::upload::Upload;
use crate::forward;
use crate::observation::Handling;
use crate::policy::validate::Route;
use crate::request::user_agent::{self, FOLLOW_REDIRECTS};
use crate::request::{Sender, is_event_source, spelling};
use crate::setback::Setback;
use crate::settings::Routing;
use headwater_node_env::{add, boxed, count};
use headwater_node_metadata::{Effective, NodeId, StreamEpoch, StreamId, View};
use headwater_node_policy::{Action, Decision, Operation, RequestSource};
use headwater_node_protocol::headers;
use headwater_node_protocol::limits::REQUEST_TIMEOUT;
use headwater_node_protocol::query::Live;
use http::{HeaderMap, Response, header, request};
use std::time::Duration;

/// Nothing is forwarded to an owner that has been unreachable for this long.
const MAX_OUTAGE: Duration = Duration::from_secs(1);

const NEVER_OPENED: StreamEpoch = StreamEpoch(0);
const OPENED_ONCE: StreamEpoch = StreamEpoch(1);

impl Router<'_> {
    /// `index` is that of the view that chose `owner`.
    pub(super) async fn send(
        &mut self,
        index: u64,
        route: Route,
        stream: Option<StreamId>,
        owner: NodeId,
    ) -> Result<Response<Body>, Problem> {
        self.check_can_send(owner)?;

        match self.announcement(stream, owner) {
            Announcement::Unnecessary => {}
            Announcement::InBackground => drop(tokio::spawn(self.announce(owner, index))),
            Announcement::BeforeRequest => self.announce(owner, index).await,
        }
        if self.revives && !self.has_responded(owner, index).await {
            return Err(Problem::no_owner(OWNER_UNREACHABLE));
        }

        let counters = &self.shared.counters;
        let length = self.exchange.upload.announced_length();
        let policy = self.placed_by.or(route.policy);
        let view = self.shared.log.view();
        let address = self.redirect_address(&view, &route.action, owner).filter(|_| !self.revives);
        let is_safe = !self.is_unsafe_to_redirect(&view);
        let target = spelling::redirect_target(&view, &self.head.uri);
        let Some((address, target)) = address.zip(target).filter(|_| is_safe) else {
            self.input.record(self.request.operation, &route, &Action::Route(Decision::Forward(owner)));
            if self.has_quotas {
                self.admit(self.shared.streams.load().as_deref(), stream)?;
            }

            let is_live = self.request.operation == Operation::Tail;
            if is_live {
                self.admit_reader()?;
            }

            count(&counters.forwards);
            self.observation.handling = Handling::Forwarded;
            add(&counters.forwards_for_safety, u64::from(address.is_some()));
            drop(view);

            let mut response = match is_live {
                true => boxed(|| self.forward_live(stream, owner)).await?,
                false => self.forward(self.head, owner).await?,
            };
            if !is_live && response.status().is_success() {
                self.count_sent(stream, owner, length);
            }
            redirect::explain(&mut response, owner, policy);
            return Ok(response);
        };

        self.input.record(self.request.operation, &route, &route.action);
        self.withdraw();
        count(&counters.redirects);
        self.observation.handling = Handling::Redirected;
        self.count_sent(stream, owner, length);
        let redirect = redirect::redirect(owner, address, &target, policy);
        redirect.ok_or_else(|| Problem::unavailable("stream owner has no usable address", RETRY_AFTER))
    }

    /// Fails if the request must not be sent on, or `owner` could not serve it.
    fn check_can_send(&self, owner: NodeId) -> Result<(), Problem> {
        if self.input.sender == Sender::Peer {
            count(&self.shared.counters.relays_refused);
            return Err(Problem::no_owner("request was forwarded to a node that does not own the stream"));
        }
        if self.shared.log.view().session_of(owner).is_none() {
            return Err(Problem::no_owner("stream owner is not registered"));
        }
        Ok(())
    }

    /// Whether the client might not follow a redirect, or might get a different result if it did.
    fn is_unsafe_to_redirect(&self, view: &View) -> bool {
        let head = self.head;
        may_lose_body(self.request.operation, &head.headers, &self.exchange.upload)
            || self.exchange.is_entry
            || is_event_source(head)
            || user_agent::cannot_follow_redirects(&head.headers, !self.exchange.upload.is_empty())
            || head.headers.get(FOLLOW_REDIRECTS).is_some_and(|value| value == "0")
            || self.may_lose_access(view)
            // The client would take the owner's 204 for a duplicate that it did not send.
            || self.resends.may_have_applied()
    }

    fn announcement(&self, stream: Option<StreamId>, owner: NodeId) -> Announcement {
        let needs_owner = matches!(self.request.operation, Operation::Append | Operation::Tail);
        match stream {
            Some(id) if needs_owner => Announcement::for_stream(&self.shared.log.view(), id, owner),
            _ => Announcement::BeforeRequest,
        }
    }

    /// Keeps a stale view on `owner` from sending the request back.
    fn announce(&self, owner: NodeId, index: u64) -> impl Future<Output = ()> + use<> {
        let shared = self.shared.clone();
        async move {
            let announced = shared.watermarks.tell(&shared.env, shared.peers.as_ref(), owner, index).await;
            add(&shared.counters.told_first, u64::from(announced));
        }
    }

    /// Whether `owner` has responded since the view with this index. A policy can choose a node that has just failed,
    /// and an append to that node would have an unknown outcome.
    fn has_responded(&self, owner: NodeId, index: u64) -> impl Future<Output = bool> + use<> {
        let shared = self.shared.clone();
        async move {
            shared.watermarks.was_told(owner, index)
                || shared.env.timeout(MAX_OUTAGE, shared.peers.tell_seen(owner, index)).await == Some(true)
        }
    }

    /// The owner counts what it serves, but only this node knows that the client came here.
    pub(super) fn count_sent(&self, stream: Option<StreamId>, owner: NodeId, length: u64) {
        let streams = self.shared.streams.load();
        let (Some(stream), Some(streams)) = (stream, streams.as_deref()) else { return };
        match self.request.operation {
            Operation::Append => streams.count_sent_append(stream, owner, length),
            Operation::Tail => streams.count_sent_read(stream, owner),
            _ => {}
        }
    }

    pub(super) async fn forward(
        &mut self,
        head: &request::Parts,
        owner: NodeId,
    ) -> Result<Response<Body>, Problem> {
        // Connections to such a node are closed, which would leave the outcome of an append unknown.
        let session = self.shared.log.view().session_of(owner);
        let outage = session.and_then(|session| self.shared.log.unreachable_for(session));
        if let Some(lasted) = outage.filter(|lasted| *lasted >= MAX_OUTAGE) {
            // An owner that has not been replaced by now is probably reachable through another node.
            let setback = (lasted < REQUEST_TIMEOUT).then_some(Setback::NotApplied);
            return Err(Problem::unavailable(OWNER_UNREACHABLE, RETRY_AFTER).with_setback(setback));
        }

        // The owner applies the policy again.
        let client = self.input.client();
        let span = self.observation.span.as_deref();
        forward::forward(self.shared, owner, head, self.exchange, self.id, client, span).await
    }

    async fn forward_live(
        &mut self,
        stream: Option<StreamId>,
        owner: NodeId,
    ) -> Result<Response<Body>, Problem> {
        let interrupted = self.shared.interruption(self.exchange.reader.as_deref());
        let response = async {
            match self.request.query.live {
                Live::Sse => self.relay_events(owner).await,
                _ => self.relay_long_poll(stream, owner).await,
            }
        };

        tokio::select! {
            biased;
            response = response => response,
            // A long-poll may have long to wait.
            cause = interrupted => Err(Problem::unavailable(cause, RETRY_AFTER)),
        }
    }

    /// Whether the request would be denied after a redirect, on which clients drop `Authorization` and browsers
    /// replace `Origin` with `null`.
    fn may_lose_access(&self, view: &View) -> bool {
        let headers = &self.head.headers;
        // While authentication is being turned on, the owner may require a token although this node does not.
        let uses_tokens = self.shared.auth.is_some() || view.has_tokens();
        let resends = || headers.get(FOLLOW_REDIRECTS).is_some_and(|value| value == "1");
        (uses_tokens && headers.contains_key(header::AUTHORIZATION) && !resends())
            || (self.shared.settings.cors_origins.is_some() && headers.contains_key(header::ORIGIN))
    }

    /// The base URL to redirect to, or `None` to forward.
    fn redirect_address<'v>(&self, view: &'v View, action: &Action, owner: NodeId) -> Option<&'v str> {
        let address_of = |node| match action {
            // No fallback to the default address, which this client may be unable to reach.
            Action::RedirectTo(_, name) => view.addresses(node)?.get(&**name).map(String::as_str),
            Action::Route(Decision::Forward(_)) => None,
            _ if self.shared.settings.routing == Routing::Forward => None,
            _ => Some(&*view.node(node)?.live.as_ref()?.info.address),
        };
        // With a shared address, a redirect could come back to this node.
        address_of(owner).filter(|address| address_of(self.shared.node) != Some(*address))
    }
}

/// When an owner is told how recent its view must be.
enum Announcement {
    Unnecessary,
    InBackground,
    BeforeRequest,
}

impl Announcement {
    /// For a request that only the owner of the stream can serve.
    fn for_stream(view: &View, id: StreamId, owner: NodeId) -> Announcement {
        let Some(stream) = view.stream(id) else { return Announcement::BeforeRequest };
        if view.history(id).len() != 1 {
            return Announcement::BeforeRequest;
        }
        match view.effective(stream) {
            // It had applied the placement before it opened the stream.
            Effective::Opened(session) if session.node == owner && stream.epoch == OPENED_ONCE => {
                Announcement::Unnecessary
            }
            // It knows no other owner, unless the name was in use before. So the first token need not wait.
            Effective::Placed(node) if node == owner && stream.epoch == NEVER_OPENED => {
                Announcement::InBackground
            }
            _ => Announcement::BeforeRequest,
        }
    }
}

/// Whether the request would succeed even if the client dropped its body when following a redirect.
fn may_lose_body(operation: Operation, headers: &HeaderMap, upload: &Upload) -> bool {
    let body_is_optional =
        operation == Operation::Create || (operation == Operation::Append && headers::closes(headers));
    body_is_optional && !upload.is_empty()
}
