//! The way of a request, top to bottom:
//!
//! 1. `listener.rs` accepts connections, `connection.rs` serves each, guarded by `framing.rs`, and hands its
//!    requests to [`Frontend::handle`], in this file.
//! 2. `name.rs`, `query.rs`, `headers.rs` read it, strictly; nothing is decoded that is passed on.
//! 3. `route.rs` decides from the view and the policy: here, redirect (`redirect.rs`) or relay (`forward.rs`).
//! 4. `serve.rs` asks the stream, with `json.rs`, `live.rs` and `sse.rs` for what the protocol makes of bytes;
//!    `relayed_events.rs` keeps relayed events whole.
//! 5. `error.rs` is the only table from errors to statuses; `answer.rs` puts on what every answer carries.
//!
//! A request that another node relayed comes in at [`Frontend::serve_forward`] and is served here or
//! refused. Never decides who owns a stream, never writes to the metadata except to have a stream placed.
//! The reserved paths of the protocol go another way: `subscriptions/`.

mod answer;
mod body;
pub mod connection;
mod counters;
mod data;
mod error;
mod follow;
mod forward;
mod framing;
#[cfg(test)]
mod fuzz;
mod listener;
mod live;
mod redirect;
pub mod refusal;
mod relayed_events;
mod route;
mod serve;
mod settings;
mod subscriptions;

pub use body::{Body, BoxError};
pub use counters::{CounterSnapshot, Counters};
pub use listener::{listen, not_yet};
pub use settings::{Options, Routing};

use arc_swap::ArcSwapOption;
use body::Upload;
use error::Problem;
use headwater_env::{Env, add, count};
use headwater_metadata::{Digest, Effective, NodeId, View};
use headwater_node_peer::{ForwardBody, Peers, Watermarks};
use headwater_node_protocol::headers::{Fork, names};
use headwater_node_protocol::limits::{ANSWER, MAX_NAME, MAX_TARGET, MAX_UPLOADS};
use headwater_node_protocol::name::BadName;
use headwater_node_protocol::query::{Live, Query};
use headwater_node_protocol::{headers, name, query};
use headwater_node_stream::{Log, Streams, has_to_be_placed};
use headwater_node_subscriptions::Subscriptions;
use headwater_policy::{Decision, Operation, Policies};
use http::{HeaderMap, HeaderValue, Method, Request, Response, Version, header, request};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use route::Route;
use serve::{Failure, Serve, Target};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio_util::task::TaskTracker;
use tracing::Instrument;

/// What a front end is made of.
pub struct Parts {
    /// This node.
    pub node: NodeId,
    /// The replicated metadata.
    pub log: Arc<dyn Log>,
    /// The other nodes.
    pub peers: Arc<dyn Peers>,
    /// The policies of this node.
    pub policies: Arc<Policies>,
    /// How far the other nodes are known to be.
    pub horizon: Arc<Watermarks>,
    /// The subscriptions.
    pub subscriptions: Subscriptions,
    /// The surroundings.
    pub env: Env,
    /// Settings.
    pub options: Options,
}

/// The front end of a node. Cheap to clone.
#[derive(Clone)]
pub struct Frontend {
    shared: Arc<Shared>,
}

/// What the parts of the front end share.
pub(crate) struct Shared {
    node: NodeId,
    log: Arc<dyn Log>,
    peers: Arc<dyn Peers>,
    policies: Arc<Policies>,
    horizon: Arc<Watermarks>,
    subscriptions: Subscriptions,
    env: Env,
    options: Options,
    /// The streams of the present session; none before the node is registered and after its session ended.
    streams: ArcSwapOption<Streams>,
    uploads: Arc<Semaphore>,
    counters: Arc<Counters>,
    /// The requests that other nodes relay here.
    relayed: TaskTracker,
    stop: watch::Sender<bool>,
    /// First half of the ids of requests that came without one.
    id_prefix: u64,
}

/// How a request came in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Entry {
    /// From a client.
    Client,
    /// Relayed by another node: served here or refused.
    Relayed,
}

/// A request that has come in.
struct Arrival<'a> {
    entry: Entry,
    head: &'a request::Parts,
    id: &'a HeaderValue,
    upload: &'a mut Upload,
}

/// A request that was read and is well formed.
struct Asked {
    operation: Operation,
    query: Query,
    fork: Option<Fork>,
    /// Who chose the stream's node, when that was for this request.
    placed_by: Option<Digest>,
}

impl Shared {
    /// Waits until the own view has everything that was answered to anybody before.
    async fn be_fresh(&self, until: Duration) -> Result<(), Problem> {
        self.in_time(until, self.log.barrier()).await?.map_err(|error| {
            Problem::unavailable(format!("whether the stream exists cannot be said: {error}"), SOON)
        })
    }

    /// Takes a step on the way to the answer that is due at `until`. Each step has its own patience and says
    /// what it waited for; this one holds for all of them together, and for what waits without any.
    fn in_time<'a, T: Send>(
        &'a self,
        until: Duration,
        step: impl Future<Output = T> + Send + 'a,
    ) -> impl Future<Output = Result<T, Problem>> + Send + 'a {
        // Boxed: this future and what it is awaited in would each have room for the step.
        let step = Box::pin(step);
        async move {
            let left = until.saturating_sub(self.env.clock.monotonic());
            let done = self.env.timeout(left + LAST_WORD, step).await;
            done.ok_or_else(|| {
                count(&self.counters.late);
                let text = "what the request needs did not come in time: it may still take effect";
                Problem::unavailable(text, SOON)
            })
        }
    }
}

impl Frontend {
    /// A front end without streams: everything is answered 503 until it is given some.
    pub fn new(parts: Parts) -> Frontend {
        let Parts { node, log, peers, policies, horizon, subscriptions, env, options } = parts;
        let uploads = Arc::new(Semaphore::new(MAX_UPLOADS));
        let id_prefix = env.entropy.u64();
        let shared = Shared {
            node,
            log,
            peers,
            policies,
            horizon,
            subscriptions,
            env,
            options,
            streams: ArcSwapOption::empty(),
            uploads,
            counters: Arc::default(),
            relayed: TaskTracker::new(),
            stop: watch::Sender::new(false),
            id_prefix,
        };
        Frontend { shared: Arc::new(shared) }
    }

    /// Serves the streams of this session from now on; `None` when it has ended.
    pub fn set_streams(&self, streams: Option<Streams>) {
        self.shared.streams.store(streams.map(Arc::new));
    }

    /// Ends live reads and [`listen`]; requests under way are finished.
    pub fn stop(&self) {
        self.shared.stop.send_replace(true);
    }

    /// What happened so far.
    pub fn counters(&self) -> CounterSnapshot {
        self.shared.counters.snapshot()
    }

    /// Answers a client.
    pub async fn handle(&self, request: Request<Incoming>) -> Response<Body> {
        count(&self.shared.counters.requests);
        self.answer(Entry::Client, request).await
    }

    /// Answers a request that another node relayed.
    pub async fn serve_forward(&self, request: Request<Incoming>) -> Response<ForwardBody> {
        count(&self.shared.counters.relayed_here);
        let under_way = self.shared.relayed.token();
        let answer = self.answer(Entry::Relayed, request).await;
        // The request ends with the body of its answer.
        let ends = move |error| {
            let _ = &under_way;
            error
        };
        answer.map(|body| body.map_err(ends).boxed_unsync())
    }

    /// Waits until all that other nodes have relayed here is answered.
    pub async fn relayed_end(&self) {
        self.shared.relayed.close();
        self.shared.relayed.wait().await;
    }

    async fn answer(&self, entry: Entry, request: Request<Incoming>) -> Response<Body> {
        let (head, incoming) = request.into_parts();
        let id = answer::request_id(&head.headers, || self.shared.id_prefix ^ self.shared.env.entropy.u64());
        let until = self.shared.env.clock.monotonic() + self.time_for(entry, &head.headers);
        let mut upload = Upload::new(&head, incoming, self.shared.clone(), until);
        let span = tracing::debug_span!(
            "request",
            id = id.to_str().unwrap_or_default(),
            method = %head.method,
            target = %head.uri,
            relayed = entry == Entry::Relayed,
        );
        let arrival = Arrival { entry, head: &head, id: &id, upload: &mut upload };
        let decided = self.decide(arrival).instrument(span);
        // What is proposed for the request carries its id to the leader's log.
        let answered = headwater_raft::as_request(id.clone(), decided).await;
        let mut answer = answered.unwrap_or_else(|problem| {
            if problem.passes() && is_event_source(&head) {
                count(&self.shared.counters.put_off);
                return live::come_again(self.shared.retry());
            }
            problem.answer(&head.method)
        });
        if answer.status().as_u16() >= 400 {
            count(&self.shared.counters.refused);
        }
        if answer.status().is_server_error() {
            count(&self.shared.counters.failed);
        }
        // Whoever listened may be gone, and asks for nothing more: the connection goes with the answer.
        let listened = answer.headers().get(header::CONTENT_TYPE) == Some(&answer::EVENT_STREAM);
        if listened && head.version < Version::HTTP_2 {
            answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        answer::keep_from_others(&head.headers, &mut answer);
        answer::finish(&mut answer, id);
        upload.finish().await;
        answer
    }

    /// How long a request may take from now on. A relayed one brings what is left of its time.
    fn time_for(&self, entry: Entry, headers: &HeaderMap) -> Duration {
        let left = headers.get(names::TIME_LEFT).filter(|_| entry == Entry::Relayed);
        let left = left.and_then(|left| left.to_str().ok()?.parse().ok()).map(Duration::from_millis);
        left.map_or(ANSWER, |left| left.min(ANSWER))
    }

    /// Reads the head and finds out where the request goes, until somebody serves it.
    async fn decide(&self, mut arrival: Arrival<'_>) -> Result<Response<Body>, Problem> {
        let head = arrival.head;
        if arrival.entry == Entry::Client {
            headers::check_framing(head)?;
        }
        if head.method == Method::OPTIONS {
            return Ok(answer::preflight(&head.headers));
        }
        check_target(head)?;
        if let Some((root, rest)) = subscriptions::path::split(head.uri.path()) {
            // It is the beginning of every name that a subscription follows.
            if root.len() > MAX_NAME {
                return Err(BadName::TooLong.into());
            }
            let reserved = subscriptions::Reserved { shared: &self.shared, head, root };
            return reserved.answer(rest, arrival.upload).await;
        }
        let mut asked = read_head(head)?;
        let (mut moves, mut looked) = (0, false);
        loop {
            let view = self.shared.log.view();
            let known = Target::find(&view, head.uri.path());
            // A new fork is made by who has its source.
            let source = asked.fork.as_ref().filter(|_| known.is_none());
            let source = source.and_then(|fork| Target::find(&view, &fork.source));
            let subject = known.as_ref().or(source.as_ref());
            let effective = subject.and_then(|t| view.stream(t.id)).map(|s| view.effective(s));
            let effective = effective.unwrap_or(Effective::Unregistered);
            let route = self.route(&view, asked.operation, effective);
            tracing::debug!(?effective, decision = ?route.decision, "routed");
            // Whoever a request is relayed to may not pass it on, so the owner is found before.
            let places = self.places_first(&view, asked.operation, effective, known.as_ref());
            // While nobody has the stream any node can serve it, and who relayed the request was told by its policy
            // to leave that to this one. Another policy may be active here already, or still.
            let left_to_us =
                arrival.entry == Entry::Relayed && route::owner(route::ownership(effective)).is_none();
            let owner = match if places || left_to_us { Decision::Here } else { route.decision } {
                Decision::Redirect(_) | Decision::Forward(_)
                    if view.index() < self.shared.horizon.heard() =>
                {
                    self.catch_up(arrival.upload.until()).await?;
                    continue;
                }
                // A name that is new may have an owner already, whom the other node could not pass the request on to.
                Decision::Redirect(_) | Decision::Forward(_)
                    if known.is_none() && asked.operation != Operation::Create && !looked =>
                {
                    looked = true;
                    self.shared.be_fresh(arrival.upload.until()).await?;
                    continue;
                }
                Decision::Redirect(node) | Decision::Forward(node) => node,
                Decision::Here => {
                    match self.serve(&view, &mut asked, places, known.as_ref(), &mut arrival).await {
                        Ok(mut answer) => {
                            if let Some(policy) = asked.placed_by {
                                redirect::explain(&mut answer, self.shared.node, Some(policy));
                            }
                            return Ok(answer);
                        }
                        Err(Failure::Problem(problem)) => return Err(problem),
                        Err(Failure::Moved(node)) => {
                            count(&self.shared.counters.moved);
                            moves += 1;
                            if self.shared.env.clock.monotonic() >= arrival.upload.until() {
                                let detail = "the stream is on its way to another node";
                                return Err(Problem::unavailable(detail, SOON));
                            }
                            if node == self.shared.node || moves < 2 {
                                // The own view knows by now, or will: decide again.
                                self.shared.env.clock.sleep(AGAIN * (moves - 1)).await;
                                continue;
                            }
                            node
                        }
                    }
                }
            };
            return self.send_on(&view, &asked, route, owner, arrival).await;
        }
    }

    /// Waits until the own view has every entry that another node is known to have seen: it may have sent
    /// the client here because of one of them.
    async fn catch_up(&self, until: Duration) -> Result<(), Problem> {
        count(&self.shared.counters.caught_up);
        let heard = self.shared.horizon.heard();
        let mut views = self.shared.log.views();
        let left = until.saturating_sub(self.shared.env.clock.monotonic());
        match self.shared.env.timeout(left, views.wait_for(|index| *index >= heard)).await {
            Some(Ok(_)) => Ok(()),
            _ => Err(Problem::unavailable("this node's view of the cluster is behind", SOON)),
        }
    }

    fn route(&self, view: &View, operation: Operation, effective: Effective) -> Route {
        let ownership = route::ownership(effective);
        let lives = |node| view.session_of(node).is_some();
        let ask = |memory, node| self.shared.policies.route_with(memory, node, operation, ownership, lives);
        let route = route::route(self.shared.node, ownership, ask);
        if route.overruled {
            count(&self.shared.counters.overruled);
        }
        self.shared.policies.routed(operation, ownership, route.decision);
        route
    }

    async fn serve(
        &self,
        view: &View,
        asked: &mut Asked,
        places: bool,
        known: Option<&Target>,
        arrival: &mut Arrival<'_>,
    ) -> Result<Response<Body>, Failure> {
        let Some(streams) = self.shared.streams.load_full() else {
            return Err(Problem::unavailable("this node is not serving: it has no session", SOON).into());
        };
        count(&self.shared.counters.served);
        let Arrival { head, upload, .. } = arrival;
        let until = upload.until();
        let serve = Serve { shared: &self.shared, streams: &streams, head, until };
        // Placed before the body is read, so that it is not sent twice.
        if let Some(target) = known.filter(|_| places)
            && let Some((node, by)) = serve.place(target).await?
        {
            asked.placed_by = Some(by);
            if node != self.shared.node {
                return Err(Failure::Moved(node));
            }
        }
        match (asked.operation, known) {
            (Operation::Create, _) => {
                let fork = asked.fork.as_ref();
                let source = fork.map(|fork| &*fork.source).filter(|_| known.is_none());
                match source.filter(|source| view.stream_by_name(source).is_none()) {
                    Some(source) => Err(self.missing(source, Problem::source_not_found(), until).await),
                    None => serve.create(upload, known, fork).await,
                }
            }
            (_, None) => Err(self.missing(head.uri.path(), Problem::not_found(), until).await),
            (Operation::Append, Some(target)) => serve.append(upload, target).await,
            (Operation::Inspect, Some(target)) => serve.inspect(target).await,
            (Operation::Delete, Some(target)) => serve.delete(target).await,
            (Operation::Tail, _)
                if self.shared.counters.live_readers.load(Relaxed) >= self.shared.options.max_live =>
            {
                Err(Problem::unavailable("too many live readers", SOON).into())
            }
            (Operation::Read | Operation::Tail, Some(target)) => {
                serve.read(upload, asked.query, target).await
            }
        }
    }

    /// The own view has no such name: true, unless the view is late.
    async fn missing(&self, name: &str, problem: Problem, until: Duration) -> Failure {
        if let Err(late) = self.shared.be_fresh(until).await {
            return late.into();
        }
        match self.shared.log.view().stream_by_name(name) {
            // Decide again, with the view that has it.
            Some(_) => Failure::Moved(self.shared.node),
            None => problem.into(),
        }
    }

    /// Whether the stream has to be given an owner for this request.
    fn places_first(
        &self,
        view: &View,
        operation: Operation,
        effective: Effective,
        known: Option<&Target>,
    ) -> bool {
        let stream = || known.and_then(|target| view.stream(target.id));
        has_to_be_placed(view, effective, self.shared.node)
            && stream().is_some_and(|stream| route::needs_owner(operation, stream.expiry))
    }

    /// The request belongs to another node: the client is sent there, or the request is.
    async fn send_on(
        &self,
        view: &View,
        asked: &Asked,
        route: Route,
        owner: NodeId,
        arrival: Arrival<'_>,
    ) -> Result<Response<Body>, Problem> {
        let counters = &self.shared.counters;
        let Arrival { entry, head, id, upload } = arrival;
        if entry == Entry::Relayed {
            count(&counters.relays_refused);
            return Err(Problem::unavailable(
                "the stream is not on the node that the request was relayed to",
                SOON,
            ));
        }
        let live = view.node(owner).and_then(|node| node.live.as_ref());
        let Some(live) = live else {
            return Err(Problem::unavailable("the stream's node is not registered", SOON));
        };
        let (env, peers) = (&self.shared.env, self.shared.peers.as_ref());
        let told = self.shared.horizon.tell(env, peers, owner, view.index()).await;
        add(&counters.told_first, u64::from(told));
        let own = view.node(self.shared.node).and_then(|node| node.live.as_ref());
        let policy = asked.placed_by.or(route.policy);
        let relay = matches!(route.decision, Decision::Forward(_))
            || self.shared.options.routing == Routing::Forward
            // Two nodes with one address: a redirect would come back here.
            || own.is_some_and(|own| own.info.address == live.info.address);
        let unsafe_to_follow = may_lose_body(asked.operation, &head.headers, upload) || is_event_source(head);
        if relay || unsafe_to_follow {
            count(&counters.forwards);
            add(&counters.forwards_for_safety, u64::from(!relay));
            let mut stop = self.shared.stop.subscribe();
            let mut answer = tokio::select! {
                biased;
                answer = forward::forward(&self.shared, owner, head, upload, id) => answer?,
                // A long-poll may have long to wait.
                _ = stop.wait_for(|stop| *stop), if asked.operation == Operation::Tail => {
                    return Err(Problem::unavailable("the node is stopping", SOON));
                }
            };
            redirect::explain(&mut answer, owner, policy);
            return Ok(answer);
        }
        count(&counters.redirects);
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let redirect = redirect::redirect(owner, &live.info.address, target, policy);
        redirect.ok_or_else(|| Problem::unavailable("the stream's node has no usable address", SOON))
    }
}

/// Says whether path and query together are short enough.
fn check_target(head: &request::Parts) -> Result<(), Problem> {
    let target = head.uri.path_and_query().map_or("", |target| target.as_str());
    if target.len() > MAX_TARGET { Err(Problem::target_too_long()) } else { Ok(()) }
}

/// Reads what a head says of itself, whatever stream it is about.
fn read_head(head: &request::Parts) -> Result<Asked, Problem> {
    let expect = head.headers.get(header::EXPECT);
    if expect.is_some_and(|expect| !expect.as_bytes().eq_ignore_ascii_case(b"100-continue")) {
        return Err(Problem::expectation());
    }
    name::check(head.uri.path())?;
    let query = match head.method {
        Method::GET => query::parse(head.uri.query())?,
        _ => query::parse(None)?,
    };
    let operation = serve::operation(&head.method, query.live);
    let operation = operation.ok_or_else(|| Problem::method(&head.method))?;
    if matches!(operation, Operation::Create | Operation::Append) && headers::is_encoded(&head.headers) {
        return Err(Problem::encoded());
    }
    let fork = match operation {
        Operation::Create => headers::fork(&head.headers)?,
        _ => None,
    };
    Ok(Asked { operation, query, fork, placed_by: None })
}

/// Whether a client that follows a redirect with an empty or cut body would be thanked for it: a close
/// needs no body, and neither does a create.
fn may_lose_body(operation: Operation, headers: &HeaderMap, upload: &Upload) -> bool {
    let body_is_optional =
        operation == Operation::Create || (operation == Operation::Append && headers::closes(headers));
    body_is_optional && !upload.is_empty()
}

/// Whether server-sent events are asked for.
fn wants_events(head: &request::Parts) -> bool {
    head.method == Method::GET && query::parse(head.uri.query()).is_ok_and(|query| query.live == Live::Sse)
}

/// Whether an event source asks for them.
fn is_event_source(head: &request::Parts) -> bool {
    headers::is_event_source(&head.headers) && wants_events(head)
}

/// The answer on a connection that gets no other one.
fn turn_away(request: Request<Incoming>, why: &'static str, env: &Env) -> Response<Body> {
    let (head, _) = request.into_parts();
    let mut answer = match is_event_source(&head) {
        true => live::come_again(live::retry(0, env.entropy.u64())),
        false => Problem::unavailable(why, SOON).answer(&head.method),
    };
    answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    answer::finish(&mut answer, answer::request_id(&head.headers, || env.entropy.u64()));
    answer
}

/// The answer to a request that is relayed to a node that is starting.
pub fn starting(method: &Method) -> Response<ForwardBody> {
    Problem::unavailable("this node is starting", SOON).answer(method).map(BodyExt::boxed_unsync)
}

/// A step that has used up the time of its request gets this moment to say what it waited for.
const LAST_WORD: Duration = Duration::from_millis(500);
/// When to come again after a 503.
const SOON: Duration = Duration::from_secs(1);
/// Pause before a stream that moved is looked for again.
const AGAIN: Duration = Duration::from_millis(20);
