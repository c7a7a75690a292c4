//! The entry point of every request.

mod detach;
mod member;
pub mod peer_handler;

use crate::access::{self, Credential, Gate};
use crate::body::Body;
use crate::capacity::memory::Pressure;
use crate::capacity::overload::{Admission, ClientConnection, Overload};
use crate::capacity::{Capacity, CapacityCounterSnapshot, RequestCharge};
use crate::channel::Channels;
use crate::compression::Compression;
use crate::cors;
use crate::counters::CounterSnapshot;
use crate::error::{Problem, RETRY_AFTER};
use crate::handlers::json_splitter::JsonSplitter;
use crate::handlers::{batch, live, reserved, subscriptions};
use crate::observation::{Observation, RequestKind, RequestLatency, RequestStats, Traffic};
use crate::process::ProcessRoutes;
use crate::process::probe::{Probe, ProbeCheck};
use crate::request::present::Present;
use crate::request::{
    Sender, check_target, is_event_source, loggable_target, parse_head, spelling, user_agent,
};
use crate::response;
use crate::route::{PolicyInput, Resends, Router};
use crate::settings::Settings;
use crate::shared::{Padded, Shared};
use crate::upload::{Source, Upload};
use arc_swap::ArcSwapOption;
use detach::DetachOnDrop;
use futures_util::future::Either;
use headwater_env::{Env, boxed, count, limit_disk_reads};
use headwater_metadata::version::V20;
use headwater_metadata::{NodeId, canonical_name};
use headwater_node_auth::{Authenticator, Permission};
use headwater_node_peer::{ForwardBody, Peers, Watermarks};
use headwater_node_protocol::headers::{self, names};
use headwater_node_protocol::limits::REQUEST_TIMEOUT;
use headwater_node_protocol::name;
use headwater_node_stream::{Log, Streams};
use headwater_node_subscriptions::Subscriptions;
use headwater_node_traces::Tracer;
use headwater_policy::{Operation, Policies};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version, header, request};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

/// The dependencies of a [`Frontend`].
pub struct Dependencies {
    /// This node.
    pub node: NodeId,
    /// The replicated metadata.
    pub log: Arc<dyn Log>,
    /// The other nodes.
    pub peers: Arc<dyn Peers>,
    /// The policies of this node.
    pub policies: Arc<Policies>,
    /// Applied indexes of the other nodes.
    pub watermarks: Arc<Watermarks>,
    /// The subscriptions.
    pub subscriptions: Subscriptions,
    /// Clock, network and disk.
    pub env: Env,
    /// `None` with `--auth none`.
    pub auth: Option<Arc<Authenticator>>,
    /// `None` without `--otlp-endpoint`.
    pub tracer: Option<Tracer>,
    /// The routes that do not depend on this node.
    pub process: ProcessRoutes,
}

/// The frontend of a node. Cheap to clone.
#[derive(Clone)]
pub struct Frontend {
    pub(crate) shared: Arc<Shared>,
    pub(crate) connection: Option<Arc<ClientConnection>>,
}

impl Dependencies {
    /// Creates a frontend that responds 503 until [`Frontend::set_streams`] is called.
    pub fn build(self, settings: Settings) -> Frontend {
        let Dependencies {
            node,
            log,
            peers,
            policies,
            watermarks,
            subscriptions,
            env,
            auth,
            tracer,
            process,
        } = self;
        let capacity = Capacity::new(&env, settings.memory);
        let compression = Compression::new(env.clone(), settings.memory.compression);
        let json = JsonSplitter::new(env.clone());
        let last_id = Padded(env.entropy.u64().into());
        let shared = Shared {
            node,
            channels: Channels::new(env.clone(), peers.clone()),
            log,
            peers,
            policies,
            watermarks,
            subscriptions,
            env,
            settings,
            auth,
            streams: ArcSwapOption::empty(),
            capacity,
            admission: Admission::default(),
            compression,
            json,
            counters: Arc::default(),
            stats: RequestStats::default(),
            tracer,
            forwarded: TaskTracker::new(),
            audiences: Default::default(),
            probe_check: Default::default(),
            process,
            stop: watch::Sender::new(false),
            last_id,
        };
        Frontend { shared: Arc::new(shared), connection: None }
    }
}

impl Frontend {
    /// A handle for the requests of one client connection.
    pub(crate) fn for_connection(&self, connection: Arc<ClientConnection>) -> Frontend {
        Frontend { shared: self.shared.clone(), connection: Some(connection) }
    }

    /// Serves the streams of this session from now on; `None` when it has ended.
    pub fn set_streams(&self, streams: Option<Streams>) {
        self.shared.streams.store(streams.map(Arc::new));
    }

    /// Sets what decides the responses to probes. Only the first call has an effect.
    #[doc(hidden)]
    pub fn set_probe_check(&self, check: ProbeCheck) {
        self.shared.probe_check.get_or_init(|| check);
    }

    /// The routes that do not depend on this node.
    #[doc(hidden)]
    pub fn process_routes(&self) -> &ProcessRoutes {
        &self.shared.process
    }

    /// Reports that `used` of `limit` bytes are in use, besides the resident pages of the `executable`. Call it often,
    /// because it also reclaims memory from slow clients.
    #[doc(hidden)]
    pub fn sample_memory(&self, used: u64, executable: u64, limit: u64) {
        self.shared.sample_memory(used, executable, limit);
    }

    /// The counters of what the node does to stay within its memory limit.
    #[doc(hidden)]
    pub fn capacity_counters(&self) -> CapacityCounterSnapshot {
        self.shared.capacity.counters.snapshot()
    }

    /// What the node has refused recently because it was full.
    #[doc(hidden)]
    pub fn overload(&self) -> Overload {
        self.shared.overload()
    }

    /// Ends live reads and [`listen`](crate::listen). Requests in flight finish.
    pub fn stop(&self) {
        self.shared.stop.send_replace(true);
    }

    /// The current counter values.
    pub fn counters(&self) -> CounterSnapshot {
        self.shared.counters.snapshot()
    }

    /// The authentication counters, which are zero with `--auth none`.
    #[doc(hidden)]
    pub fn auth_counters(&self) -> headwater_node_auth::CounterSnapshot {
        self.shared.auth.as_ref().map(|auth| auth.counters()).unwrap_or_default()
    }

    /// The counters of the reads behind live readers.
    #[doc(hidden)]
    pub fn fanout_counters(&self) -> crate::FanoutCounterSnapshot {
        self.shared.audiences.counters.snapshot()
    }

    /// The trace counters, if traces are on.
    #[doc(hidden)]
    pub fn trace_counters(&self) -> Option<headwater_node_traces::CounterSnapshot> {
        self.shared.tracer.as_ref().map(Tracer::counters)
    }

    /// The request totals.
    #[doc(hidden)]
    pub fn traffic(&self) -> Traffic {
        self.shared.stats.traffic(self.shared.counters.requests.load(Relaxed))
    }

    /// The request latencies, always with the same labels.
    #[doc(hidden)]
    pub fn latencies(&self) -> Vec<RequestLatency> {
        self.shared.stats.latencies()
    }

    /// Handles a client request.
    pub fn handle(&self, request: Request<Incoming>) -> impl Future<Output = Response<Body>> + Send + use<> {
        let charge = self.shared.admit_request(&request, self.connection.as_ref());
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
    pub(crate) async fn respond(
        self,
        sender: Sender,
        request: Request<Source>,
        mut charge: Option<Box<RequestCharge>>,
    ) -> Response<Body> {
        let is_admitted = charge.as_deref_mut().is_none_or(RequestCharge::start);
        let (head, body) = request.into_parts();
        let is_batched = !matches!(body, Source::Wire(_));
        let present = Present::of(&head.headers);
        let id = match present.request_id {
            true => response::request_id(&head.headers, || self.shared.next_id()),
            false => response::new_request_id(self.shared.next_id()),
        };
        if sender == Sender::Client {
            if let Some(probe) = Probe::of(&head) {
                let mut response =
                    self.shared.process.probe(probe, self.shared.probe_check.get(), &head.method);
                response::finish(&mut response, id);
                cors::restrict(&self.shared.settings, &head.headers, response.headers_mut());
                response.body_mut().hold(charge);
                return response;
            }
            if let Some(admin) = self.shared.process.admin_for(&head).filter(|_| is_admitted)
                && let Source::Wire(body) = body
            {
                let mut response = admin.respond(head, body, id, Some(self.clone())).await;
                response.body_mut().hold(charge.map(RequestCharge::for_response));
                return response;
            }
            count(&self.shared.counters.requests);
        }
        let mut observation = Observation::start(&self.shared.env, self.shared.tracer.as_ref(), &head, &id);
        let deadline = match body {
            Source::Entry { deadline, .. } => deadline,
            _ => observation.started + self.timeout(sender, &head.headers),
        };
        let mut upload = Upload::new(&head, present, body, sender, self.shared.clone(), deadline);
        let span = tracing::debug_span!(
            "request",
            id = id.to_str().unwrap_or_default(),
            method = %head.method,
            target = ?loggable_target(&head.uri),
            relayed = sender == Sender::Peer,
        );
        let result = if !(is_admitted && upload.reserve_window()) {
            upload.abandon();
            Err(self.shared.refuse_request())
        } else {
            // Pinned first, because each wrapper would copy it.
            let handler = pin!(self.dispatch(sender, &head, &id, &mut upload, &mut observation));
            let handler = limit_disk_reads(handler, || self.may_read_disk(head.uri.path()));
            // Proposals carry the request id to the leader's log.
            headwater_raft::as_request(id.clone(), handler.instrument(span)).await
        };
        let mut response = result.unwrap_or_else(|problem| self.error_response(problem, sender, &head));
        if response.status().as_u16() >= 400 {
            count(&self.shared.counters.refused);
        }
        // A full tenant is not a failure of the cluster.
        if response.status().is_server_error() && response.status() != StatusCode::INSUFFICIENT_STORAGE {
            count(&self.shared.counters.failed);
            if sender == Sender::Client {
                self.shared.stats.count_error();
            }
        }
        let is_read = head.method == Method::GET && !response.status().is_client_error();
        let is_crowding = is_read && self.close_if_crowding();
        // An SSE client may have vanished, so do not keep its connection.
        let is_sse = response.headers().get(header::CONTENT_TYPE) == Some(&response::EVENT_STREAM);
        let is_displaced = upload.reader.as_ref().is_some_and(|reader| reader.is_displaced());
        if (is_sse || is_displaced || is_crowding) && head.version < Version::HTTP_2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // A long-poll frees its place now, because the next one may follow the last byte at once.
        let reader = upload.reader.take().filter(|_| is_sse);
        let credential = upload.credential.take_if(|_| head.method == Method::GET);
        if credential.is_some() || present.credentials {
            response::make_private(response.headers_mut());
        }
        if let (Some(auth), Some(credential)) = (&self.shared.auth, credential) {
            access::protect(auth, &self.shared.env.clock, credential, &mut response);
        }
        // The forwarding node adds the same headers, and so does the response to a batch.
        if !is_batched {
            response::finish(&mut response, id);
        }
        if sender == Sender::Client {
            cors::restrict(&self.shared.settings, &head.headers, response.headers_mut());
        }
        upload.finish().await;
        observation.finish(&self.shared.env, &self.shared.stats, response.status());

        if !is_admitted && head.version == Version::HTTP_2 && self.shared.has_pressure(Pressure::Critical) {
            // The client can leave a body unread, and so keep the request's memory.
            *response.body_mut() = Body::Empty;
        }
        if let Some(reservation) = upload.response_memory.take()
            && response.status() == StatusCode::OK
        {
            self.shared.hold_response(response.body_mut(), reservation, self.connection.as_ref());
        }
        if reader.is_some() || charge.is_some() {
            response.body_mut().hold((reader, charge.map(RequestCharge::for_response)));
        }
        response
    }

    /// A batch looks up no stream itself, and each of its entries is limited separately.
    fn may_read_disk(&self, path: &str) -> bool {
        !self.shared.log.view().is_open_name(path) && !batch::is_batch_path(path)
    }

    /// Closes the connection of a reader if it takes the room of a writer. Returns whether it does.
    ///
    /// A client that was there before the node became crowded keeps its connection, because it might not get another.
    fn close_if_crowding(&self) -> bool {
        let Some(connection) = &self.connection else { return false };
        let is_crowding = connection.is_reserved.load(Relaxed) && self.shared.crowded(connection).is_some();
        if is_crowding {
            connection.close.notify_one();
        }
        is_crowding
    }

    fn error_response(&self, mut problem: Problem, sender: Sender, head: &request::Parts) -> Response<Body> {
        if let (Some(auth), Some(denial)) = (&self.shared.auth, problem.denial()) {
            auth.record(denial);
        }
        if (problem.is_retryable() || problem.is_throttled()) && is_event_source(head) {
            count(&self.shared.counters.put_off);
            return live::reconnect(self.shared.retry());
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

    /// The request timeout. A forwarded request inherits the sender's deadline.
    fn timeout(&self, sender: Sender, headers: &HeaderMap) -> Duration {
        let left = if sender == Sender::Peer { headers.get(names::TIME_LEFT) } else { None };
        let left = left.and_then(|left| left.to_str().ok()?.parse().ok()).map(Duration::from_millis);
        left.map_or(REQUEST_TIMEOUT, |left| left.min(REQUEST_TIMEOUT))
    }

    /// Handles preflights and reserved paths, and routes stream requests.
    async fn dispatch(
        &self,
        sender: Sender,
        head: &request::Parts,
        id: &HeaderValue,
        upload: &mut Upload,
        observation: &mut Observation,
    ) -> Result<Response<Body>, Problem> {
        if sender == Sender::Client {
            headers::check_framing(head)?;
            cors::check_loopback(&self.shared.settings, head)?;
        }
        if head.method == Method::OPTIONS {
            return Ok(response::preflight(&head.headers));
        }
        check_target(head)?;
        // It has waited for earlier entries of its stream.
        if upload.is_entry && observation.started >= upload.deadline() {
            return Err(Problem::unavailable("the batch timed out before this entry began", RETRY_AFTER));
        }
        // A stream created at version 14 may have another spelling, which must not evade a rule.
        let path = &*canonical_name(head.uri.path());
        let name = match path == head.uri.path() {
            true => Some(path.into()),
            false => spelling::effective_name(&self.shared.log.view(), head.uri.path()).ok(),
        };
        let connection = self.connection.as_deref();
        let input = PolicyInput { shared: &self.shared, sender, connection, head, path };
        if let Some(canonical) = name.as_deref().and_then(subscriptions::path::split) {
            // An exact root or link wins, so keep the client's spelling where it means the same.
            let sent = subscriptions::path::split(head.uri.path());
            let parts = sent.filter(|(root, _)| canonical_name(root) == canonical.0).unwrap_or(canonical);
            observation.set_kind(RequestKind::Reserved);
            if let (root, batch::PATH) = parts {
                return boxed(|| batch::handle(self, sender, head, root, id, upload)).await;
            }
            return boxed(|| reserved::handle(&self.shared, input, parts, id, upload)).await;
        }
        // First, because whether a path is ambiguous depends on the streams that exist.
        if let Some(auth) = &self.shared.auth {
            Gate { auth, sender, head }.stream(path, upload).await?;
        }
        let name = name.as_deref().ok_or_else(Problem::ambiguous_path)?;
        // In a block, or this future would have room for the request twice.
        let mut router = {
            let request = parse_head(head, upload.present)?;
            let resends = Resends::new(request.is_repeatable(head, upload.present));
            let shared = &self.shared;
            Router {
                shared,
                input,
                head,
                id,
                upload,
                observation,
                request,
                placed_by: None,
                revives: false,
                resends,
            }
        };
        if name != head.uri.path() {
            name::check(name)?;
        }

        let mut ended = None;
        if let (Some(auth), Some(Credential { grant, .. })) = (&self.shared.auth, &router.upload.credential) {
            // A public source is no exception, because a fork keeps its source's data and name in use.
            if let Some(fork) = &router.request.fork {
                grant.require(Permission::Read, &canonical_name(&fork.source))?;
            }
            ended = (router.request.operation == Operation::Tail).then(|| auth.clone().ended(grant.clone()));
        }
        router.observation.set_kind(RequestKind::of(&router.request));
        if let Some(header) = router.request.closing_header() {
            let deadline = router.upload.deadline();
            boxed(|| self.shared.require_version(V20, header, deadline)).await?;
        }

        let mut result = match ended {
            None => router.run().await,
            Some(ended) => {
                boxed(|| access::until(ended, &self.shared, router.request.query, router.run())).await
            }
        };
        self.shared.report_outage(&mut result);
        if let Err(problem) = &mut result {
            problem.hide_usage(|prefix| input.is_own_quota(prefix, upload.credential.as_ref()));
        }
        if let (Ok(response), &Method::GET) = (&mut result, &head.method) {
            input.count_read(response);
        }
        result
    }
}

/// The response to a request that is forwarded to a node that is starting.
pub fn starting(method: &Method) -> Response<ForwardBody> {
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
