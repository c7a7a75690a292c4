//! The entry point of every request, and what is done to every response.

use super::detach::DetachOnDrop;
use super::{Frontend, batch};
use crate::access;
use crate::body::Body;
use crate::capacity::memory::Pressure;
use crate::capacity::{Abort, RequestCharge};
use crate::compression::is_better_uncompressed;
use crate::conn::chunked;
use crate::cors::Pages;
use crate::error::Problem;
use crate::exchange::Exchange;
use crate::exchange::upload::Source;
use crate::observation::Observation;
use crate::pace::pace;
use crate::policy::PolicyInput;
use crate::process::probe::Probe;
use crate::process::public_admin::Caller;
use crate::request::present::Present;
use crate::request::{Sender, is_event_source, loggable_target, user_agent, wants_events};
use crate::response::{self, live};
use futures_util::future::Either;
use headwater_node_env::{count, limit_disk_reads};
use headwater_node_peer::ForwardBody;
use headwater_node_policy::RequestSource;
use headwater_node_protocol::headers::names;
use headwater_node_protocol::limits::REQUEST_TIMEOUT;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version, header, request};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tracing::Instrument;

impl Frontend {
    /// Handles a client request.
    pub fn handle(&self, request: Request<Incoming>) -> impl Future<Output = Response<Body>> + Send + use<> {
        let charge = self.shared.capacity.admit_request(&request, self.connection.as_ref());
        let is_batch = batch::is_batch_path(request.uri().path());
        let respond = || self.clone().respond(Sender::Client, request.map(Source::Wire), charge);
        if is_batch {
            // hyper drops the request when its client hangs up, even if the whole body has arrived.
            Either::Left(DetachOnDrop::new(Box::pin(respond()), self.shared.clone()))
        } else {
            Either::Right(respond())
        }
    }

    /// `charge` is `None` if the node has no memory limit, or if a batch has reserved the request's memory.
    pub(super) async fn respond(
        self,
        sender: Sender,
        request: Request<Source>,
        mut charge: Option<Box<RequestCharge>>,
    ) -> Response<Body> {
        let is_admitted = charge.as_deref_mut().is_none_or(RequestCharge::start);
        let (mut head, body) = request.into_parts();
        // The request is a part of a larger message: a client's batch, or a peer's channel.
        let is_embedded = !matches!(body, Source::Wire(_));
        let present = Present::of(&head.headers);
        let id = match present.request_id {
            true => response::request_id(&head.headers, || self.next_id()),
            false => response::new_request_id(self.next_id()),
        };

        if sender == Sender::Client {
            if let Some(probe) = Probe::of(&head) {
                let mut response = self.respond_to_probe(probe, &head, id);
                response.body_mut().hold(charge);
                return response;
            }
            if let Some(admin) = self.process.admin_for(&head).filter(|_| is_admitted)
                && let Source::Wire(body) = body
            {
                let caller = self.admin_caller(&head);
                let mut response = admin.respond(head, body, id, Some(caller)).await;
                response.body_mut().hold(charge.map(RequestCharge::for_response));
                return response;
            }
            count(&self.shared.counters.requests);
            if head.method == Method::GET {
                self.prepare_compression(&mut head);
            }
        }

        let mut observation = Observation::start(&self.shared.env, self.tracer.as_ref(), &head, &id);
        let deadline = match body {
            Source::Entry { deadline, .. } => deadline,
            _ => observation.started + self.timeout(sender, &head.headers),
        };
        let mut exchange = Exchange::new(&head, present, body, sender, self.shared.clone(), deadline);
        let span = tracing::debug_span!(
            "request",
            id = id.to_str().unwrap_or_default(),
            method = %head.method,
            target = ?loggable_target(&head.uri),
            relayed = sender == Sender::Peer,
        );

        let result = if !(is_admitted && exchange.reserve_window()) {
            exchange.upload.abandon();
            Err(self.shared.capacity.refuse_request())
        } else if self.is_last_read(&head) && wants_events(&head) {
            // Unlike events, this response has a length, and so can announce the close.
            Ok(live::reconnect(self.shared.capacity.retry()))
        } else {
            // Pinned first, because each wrapper would copy it.
            let handler = pin!(self.dispatch(sender, &head, &id, &mut exchange, &mut observation));
            let handler = limit_disk_reads(handler, || self.may_read_disk(head.uri.path()));
            // Proposals carry the request id to the leader's log.
            headwater_node_raft::as_request(id.clone(), handler.instrument(span)).await
        };

        let mut response = result.unwrap_or_else(|problem| self.error_response(problem, sender, &head));
        // The forwarding node adds the common headers, and so does the response to a batch.
        let id = (!is_embedded).then_some(id);
        self.finish_response(&mut response, sender, &head, id, &mut exchange);
        exchange.drain_body().await;
        observation.finish(&self.shared.env, &self.stats, response.status());

        if !is_admitted
            && head.version == Version::HTTP_2
            && self.shared.capacity.has_pressure(Pressure::Critical)
        {
            // The client can leave a body unread, and so keep the request's memory.
            *response.body_mut() = Body::Empty;
        }
        self.hold_until_sent(&mut response, &mut exchange, charge, is_embedded);
        exchange.drain_in_background(self.connection.as_ref());
        response
    }

    fn admin_caller(&self, head: &request::Parts) -> Caller {
        let address = self.input(Sender::Client, head).client();
        Caller { capacity: self.shared.capacity.clone(), connection: self.connection.clone(), address }
    }

    fn respond_to_probe(&self, probe: Probe, head: &request::Parts, id: HeaderValue) -> Response<Body> {
        let mut response = self.process.probe(probe, self.probe_check.get(), &head.method);
        let pages =
            Pages::of(&self.shared.settings, &head.headers, head.headers.contains_key(header::ORIGIN));
        response::finish(&mut response, id, pages);
        response
    }

    /// The request timeout. A forwarded request inherits the sender's deadline.
    fn timeout(&self, sender: Sender, headers: &HeaderMap) -> Duration {
        let left = if sender == Sender::Peer { headers.get(names::TIME_LEFT) } else { None };
        let left = left.and_then(|left| left.to_str().ok()?.parse().ok()).map(Duration::from_millis);
        left.map_or(REQUEST_TIMEOUT, |left| left.min(REQUEST_TIMEOUT))
    }

    /// A batch looks up no stream itself, and each of its entries is limited separately.
    fn may_read_disk(&self, path: &str) -> bool {
        !self.shared.log.view().is_open_name(path) && !batch::is_batch_path(path)
    }

    /// A request and its origin, with the path as it was sent.
    pub(super) fn input<'a>(&'a self, sender: Sender, head: &'a request::Parts) -> PolicyInput<'a> {
        let connection = self.connection.as_deref();
        PolicyInput { shared: &self.shared, sender, connection, head, path: head.uri.path() }
    }

    fn error_response(&self, mut problem: Problem, sender: Sender, head: &request::Parts) -> Response<Body> {
        if let (Some(auth), Some(denial)) = (&self.shared.auth, problem.denial()) {
            access::record_denial(auth, self.input(sender, head), denial);
        }

        if (problem.is_retryable() || problem.is_throttled()) && is_event_source(head) {
            count(&self.shared.counters.put_off);
            return live::reconnect(self.shared.capacity.retry());
        }

        // The Rust client reads the problem's code, and its released versions expect the ordinary statuses.
        if user_agent::is_producer(&head.headers) && !user_agent::is_rust_client(&head.headers) {
            problem.adapt_to_producer(head.headers.get(names::PRODUCER_SEQ));
        }
        if sender == Sender::Client {
            return problem.into_response(&head.method);
        }

        if self.shared.is_cut_off() || *self.shared.stop.borrow() {
            problem = problem.owner_is_leaving(&head.method);
        }
        peer_response(problem, &head.method)
    }

    /// Counts a response, decides whether its connection stays open, and applies the credential. With an `id`, it
    /// also adds the common headers.
    fn finish_response(
        &self,
        response: &mut Response<Body>,
        sender: Sender,
        head: &request::Parts,
        id: Option<HeaderValue>,
        exchange: &mut Exchange,
    ) {
        self.count_response(sender, response.status());

        let is_read = head.method == Method::GET && !response.status().is_client_error();
        let is_sse = is_read
            && response.headers().get(header::CONTENT_TYPE) == Some(&response::EVENT_STREAM)
            && wants_events(head);
        if !is_sse {
            // A long-poll frees its place now, because the next one may follow the last byte at once.
            exchange.reader = None;
        }
        if is_read {
            self.close_if_needed(head, response, is_sse);
        }

        if is_read && sender == Sender::Client && response.status() == StatusCode::OK {
            let body = std::mem::replace(response.body_mut(), Body::Empty);
            *response.body_mut() = pace(&self.shared.env.clock, &mut exchange.payer, body);
        }

        let grant = exchange.grant.take_if(|_| head.method == Method::GET);
        if grant.is_some() || exchange.present.credentials || self.depends_on_client(head) {
            response::make_private(response.headers_mut());
        }
        if let (Some(auth), Some(grant)) = (&self.shared.auth, grant) {
            access::protect(auth, grant, response);
        }

        if let Some(id) = id {
            let pages = match sender {
                Sender::Client => Pages::of(&self.shared.settings, &head.headers, exchange.present.origin),
                // The forwarding node decides.
                Sender::Peer => Pages::Any,
            };
            response::finish(response, id, pages);
        }
        if sender == Sender::Client && matches!(head.method, Method::GET | Method::HEAD) {
            response::sandbox(response);
        }
    }

    /// Whether the policy might reject the same read from another client.
    fn depends_on_client(&self, head: &request::Parts) -> bool {
        let policies = &self.shared.policies;
        if head.method != Method::GET || !policies.routes_by_request() {
            return false;
        }

        let name = headwater_node_metadata::canonical_name(head.uri.path());
        policies.reads_depend_on_client(&name, || self.shared.log.view().stream_labels(&name))
    }

    fn count_response(&self, sender: Sender, status: StatusCode) {
        if status.as_u16() >= 400 {
            count(&self.shared.counters.refused);
        }
        // A full tenant is not a failure of the cluster.
        if status.is_server_error() && status != StatusCode::INSUFFICIENT_STORAGE {
            count(&self.shared.counters.failed);
            if sender == Sender::Client {
                count(&self.shared.counters.server_errors);
            }
        }
    }

    /// Keeps the request's memory, and the place of an SSE reader, until the response is sent.
    fn hold_until_sent(
        &self,
        response: &mut Response<Body>,
        exchange: &mut Exchange,
        charge: Option<Box<RequestCharge>>,
        is_embedded: bool,
    ) {
        if let Some(reservation) = exchange.response_memory.take()
            && response.status() == StatusCode::OK
        {
            let abort = match &self.connection {
                Some(connection) => Some(Abort::of_this_response(connection)),
                // A channel's task also runs other requests.
                None => Abort::of_this_peer_response().filter(|_| !is_embedded),
            };
            self.shared.capacity.hold_response(response.body_mut(), reservation, abort);
        }

        let reader = exchange.reader.take();
        if reader.is_some() || charge.is_some() {
            response.body_mut().hold((reader, charge.map(RequestCharge::for_response)));
        }
    }

    /// Turns off compression, here and on the owner, for a near program, and for the last read of an HTTP/1
    /// connection. See [`chunked`].
    fn prepare_compression(&self, head: &mut request::Parts) {
        if !head.headers.contains_key(header::ACCEPT_ENCODING) {
            return;
        }

        let remote = self.connection.as_deref().map(|connection| connection.remote);
        let is_near = remote.is_some_and(|remote| is_better_uncompressed(remote, &head.headers));
        let is_last = self.is_last_read(head) || (head.version < Version::HTTP_2 && self.is_crowding());
        if is_near || is_last || chunked::needs_length(head.version, &head.headers) {
            head.headers.remove(header::ACCEPT_ENCODING);
        }
    }

    /// Closes the connection of a reader that takes the room of a writer, was displaced, or was told to reconnect.
    fn close_if_needed(&self, head: &request::Parts, response: &mut Response<Body>, is_sse: bool) {
        let Some(connection) = &self.connection else { return };
        if head.version >= Version::HTTP_2 {
            if self.is_crowding() {
                connection.close.cancel();
            }
            return;
        }

        // Any other response cannot announce a close, which is then left to the next read.
        if chunked::has_length(response) && (is_sse || self.is_last_read(head) || self.is_crowding()) {
            chunked::announce_close(response);
        }
    }

    /// Whether a request is a read on an HTTP/1 connection that is about to be closed.
    fn is_last_read(&self, head: &request::Parts) -> bool {
        let is_http1_read = head.method == Method::GET && head.version < Version::HTTP_2;
        let connection = self.connection.as_deref().filter(|_| is_http1_read);
        connection.is_some_and(|connection| connection.close.is_cancelled())
    }

    /// Whether this request's connection takes the room of a writer.
    ///
    /// A client that was there before the node became crowded keeps its connection, because it might not get another.
    fn is_crowding(&self) -> bool {
        let Some(connection) = self.connection.as_deref() else { return false };
        connection.is_reserved.load(Relaxed) && self.shared.capacity.crowded(connection).is_some()
    }
}

/// The response to a request that is forwarded to a node that is starting.
pub(super) fn starting(method: &Method) -> Response<ForwardBody> {
    peer_response(Problem::no_owner("this node is starting"), method).map(BodyExt::boxed_unsync)
}

/// An error response for a forwarding node.
fn peer_response(problem: Problem, method: &Method) -> Response<Body> {
    let setback = problem.setback();
    let mut response = problem.into_response(method);
    if let Some(setback) = setback {
        setback.announce(response.headers_mut());
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The future is allocated and copied for every request. Use `boxed` for large branches.
    #[test]
    fn the_request_future_is_small() {
        fn output_size<F>(_: fn(&Frontend, Request<Incoming>) -> F) -> usize {
            size_of::<F>()
        }
        let size = output_size(Frontend::handle);
        assert!(size <= 3 << 10, "{size} bytes");
    }
}
