//! The admin API: a listener of its own, JSON in and out, on loopback unless a token protects it.
//!
//! Reads: `mod.rs` (accept, dispatch) · `access.rs` (who may ask) → `api.rs` (what is where) · `change.rs` (what an
//! operator changes) · `retention.rs` · `policies.rs`, `shadow.rs`, `simulate.rs` · `metrics.rs` ·
//! `openapi.rs` (what can be asked). Never serves a stream's bytes.

mod access;
mod api;
mod change;
mod metrics;
mod openapi;
mod policies;
mod problem;
mod retention;
mod shadow;
mod simulate;
mod state;

pub use problem::Problem;
pub use state::{AdminSource, AdminState};

use arc_swap::ArcSwapOption;
use bytes::{Bytes, BytesMut};
use headwater_env::{Env, Listener};
use headwater_node_http::connection::{self, Answerers, Answers, Patience};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::server::conn::auto::Builder;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// Body of an answer.
pub type Body = Full<Bytes>;

/// The largest request: a policy and a little.
const MAX_REQUEST: usize = headwater_policy::MAX_COMPONENT_BYTES + 64 * 1024;
/// Of a larger one so much is read before it is refused.
const MAX_DRAINED: usize = 8 * MAX_REQUEST;
/// Work that depends on a policy may take so long: a little less than the `headwater` command waits.
const MOST_WORK: Duration = Duration::from_secs(25);
/// Connections at once; more wait to be accepted.
const CONNECTIONS: usize = 512;

/// The admin API of one node. Cheap to clone.
#[derive(Clone)]
pub struct Admin {
    inner: Arc<Inner>,
}

struct Inner {
    env: Env,
    token: Option<String>,
    /// How long a client may take; four times that for a whole body.
    client_timeout: Duration,
    /// `None` until the node has its raft member.
    parts: ArcSwapOption<AdminState>,
    /// Never set: the listener goes with the process.
    stop: watch::Sender<bool>,
}

impl Admin {
    /// An API that knows nothing yet; requests must bear the token when there is one.
    pub fn new(env: Env, token: Option<String>, client_timeout: Duration) -> Admin {
        let stop = watch::Sender::new(false);
        Admin { inner: Arc::new(Inner { env, token, client_timeout, parts: ArcSwapOption::empty(), stop }) }
    }

    /// From now on it shows this node.
    pub fn show(&self, node: Arc<impl AdminSource>) {
        self.inner.parts.store(Some(Arc::new(node.admin_state())));
    }

    /// Accepts connections for ever, some at a time.
    pub async fn serve(self, listener: Box<dyn Listener>) {
        let places = Arc::new(Semaphore::new(CONNECTIONS));
        let patience = Patience::of(self.inner.client_timeout);
        let builder = Arc::new(Builder::new(Answerers::new(&self.inner.env, patience)).http1_only());
        loop {
            let Ok(place) = places.clone().acquire_owned().await else { return };
            let connection = match listener.accept().await {
                Ok((connection, _)) => connection,
                Err(error) => {
                    tracing::warn!(%error, "the admin listener cannot accept");
                    self.inner.env.clock.sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let (admin, builder) = (self.clone(), builder.clone());
            tokio::spawn(async move {
                let requests = |request| {
                    let admin = admin.clone();
                    async move { admin.answer(request).await }
                };
                let answers = Answers { requests, refusals: Problem::unreadable };
                let (env, stop) = (&admin.inner.env, admin.inner.stop.subscribe());
                connection::serve(connection, &builder, env, patience, stop, place, answers).await;
            });
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        match self.dispatch(request).await {
            Ok(answer) => answer,
            Err(problem) => problem.answer(),
        }
    }

    async fn dispatch(&self, request: Request<Incoming>) -> Result<Response<Body>, Problem> {
        let parts = self.inner.parts.load_full();
        let path = request.uri().path().to_owned();
        // A supervisor's probes need no token: they tell nothing of the cluster.
        match path.as_str() {
            "/health" => return Ok(api::health(parts.as_deref())),
            "/ready" => return Ok(api::ready(parts.as_deref())),
            _ => access::check(self.inner.token.as_deref(), request.headers())?,
        }
        let parts = parts.ok_or_else(|| Problem::unavailable("the node is starting"))?;
        let (method, query) = (request.method().clone(), request.uri().query().unwrap_or("").to_owned());
        let call = Call { parts: &parts, request, client_timeout: self.inner.client_timeout };
        // What is answered here stands in openapi.json, too.
        match (&method, segments(&path).as_slice()) {
            (&Method::GET, ["metrics"]) => Ok(metrics::answer(&parts)),
            (&Method::GET, ["admin", "openapi", listener]) => openapi::answer(listener),
            (&Method::GET, ["admin", "cluster"]) => Ok(api::cluster(&parts)),
            (&Method::GET, ["admin", "nodes"]) => Ok(api::nodes(&parts)),
            (&Method::GET, ["admin", "nodes", id]) => api::node(&parts, change::node_id(id)?).await,
            (&Method::POST, ["admin", "nodes", id]) => change::set_node(call, id).await,
            (&Method::DELETE, ["admin", "nodes", id]) => change::evict(&parts, id, &query).await,
            (&Method::GET, ["admin", "subscriptions"]) => Ok(api::subscriptions(&parts)),
            (&Method::GET, ["admin", "streams"]) => api::streams(&parts, &query),
            (&Method::GET, ["admin", "streams", ..]) => api::stream(&parts, stream_name(&path)).await,
            (&Method::POST, ["admin", "streams", .., "accept-loss"]) => {
                let name = stream_name(&path);
                change::accept_loss(&parts, name.strip_suffix("/accept-loss").unwrap_or(name)).await
            }
            (&Method::POST, ["admin", "streams", .., "trim"]) => retention::trim(call, &path).await,
            (&Method::POST, ["admin", "streams", .., "retention"]) => retention::set(call, &path).await,
            (&Method::POST, ["admin", "transfer"]) => change::transfer(call).await,
            (&Method::DELETE, ["admin", "transfer"]) => change::cancel_transfer(&parts, &query).await,
            (&Method::GET, ["admin", "rebalance"]) => Ok(change::rebalance_progress(&parts)),
            (&Method::POST, ["admin", "rebalance"]) => change::rebalance(call).await,
            (&Method::POST, ["admin", "state"]) => change::keep_state(call).await,
            (&Method::GET, ["admin", "policies"]) => policies::list(&parts).await,
            (&Method::POST, ["admin", "policies", "activate"]) => policies::activate(call).await,
            (&Method::POST, ["admin", "policies", "rollback"]) => policies::rollback(call).await,
            (&Method::GET, ["admin", "policies", "shadow"]) => shadow::findings(&parts).await,
            (&Method::POST, ["admin", "policies", "shadow"]) => shadow::begin(call).await,
            (&Method::DELETE, ["admin", "policies", "shadow"]) => shadow::end(&parts).await,
            // Words of this API, not names of policies.
            (_, ["admin", "policies", "activate" | "rollback" | "shadow"]) => {
                Err(openapi::refusal(&method, &path))
            }
            (&Method::POST, ["admin", "policies", digest, "simulate"]) => simulate::next(call, digest).await,
            (&Method::GET, ["admin", "placements"]) => Ok(simulate::history(&parts)),
            (&Method::PUT, ["admin", "policies", name]) => policies::put(call, name, &query).await,
            (&Method::DELETE, ["admin", "policies", digest]) => policies::remove(&parts, digest).await,
            #[cfg(feature = "faults")]
            (&Method::GET, ["admin", "faults"]) => Ok(json_answer(&headwater_env::faults::hits())),
            #[cfg(feature = "faults")]
            (&Method::POST, ["admin", "faults"]) => change::fault(call).await,
            _ => Err(openapi::refusal(&method, &path)),
        }
    }
}

/// A request whose body is still to come.
struct Call<'a> {
    parts: &'a Arc<AdminState>,
    request: Request<Incoming>,
    client_timeout: Duration,
}

impl Call<'_> {
    /// The whole body, which has to come in time.
    async fn body(self) -> Result<Bytes, Problem> {
        let late = self.parts.env.clock.sleep(4 * self.client_timeout);
        tokio::select! {
            biased;
            body = whole(self.request.into_body()) => body,
            () = late => Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "the request took too long to come")),
        }
    }

    /// The body as JSON.
    async fn json<T: serde::de::DeserializeOwned>(self) -> Result<T, Problem> {
        parsed(&self.body().await?)
    }

    /// The same for a call that needs no body.
    async fn json_or_default<T: serde::de::DeserializeOwned + Default>(self) -> Result<T, Problem> {
        let body = self.body().await?;
        if body.is_empty() { Ok(T::default()) } else { parsed(&body) }
    }
}

fn parsed<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(body)
        .map_err(|e| Problem::bad(format!("the body is not the JSON of this call: {e}")))
}

async fn whole(mut incoming: Incoming) -> Result<Bytes, Problem> {
    let (mut body, mut length) = (BytesMut::new(), 0);
    while let Some(frame) = incoming.frame().await {
        let frame = frame.map_err(|e| Problem::bad(format!("the request broke off: {e}")))?;
        let data = frame.into_data().unwrap_or_default();
        length += data.len();
        if length <= MAX_REQUEST {
            body.extend_from_slice(&data);
            continue;
        }
        // Still read: closing at once would take the answer away with the connection.
        body.clear();
        if length > MAX_DRAINED {
            break;
        }
    }
    if length > MAX_REQUEST {
        let detail = format!("a request has at most {MAX_REQUEST} bytes");
        return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
    }
    Ok(body.freeze())
}

/// Says whether work for a call is to go on: while there is time, and while its caller, who keeps the first of the two,
/// waits for it.
fn while_waited_for(env: &Env) -> (Arc<()>, impl Fn() -> bool + Send + Sync + 'static) {
    let (clock, until) = (env.clock.clone(), env.clock.monotonic() + MOST_WORK);
    let waits = Arc::new(());
    let waited_for = Arc::downgrade(&waits);
    (waits, move || waited_for.strong_count() > 0 && clock.monotonic() < until)
}

fn segments(path: &str) -> Vec<&str> {
    path.split('/').skip(1).collect()
}

/// The name of a stream below `/admin/streams`: what follows, with its slash, as it was sent.
fn stream_name(path: &str) -> &str {
    path.strip_prefix("/admin/streams").unwrap_or(path)
}

/// 200 with a JSON value.
fn json_answer<T: serde::Serialize>(value: &T) -> Response<Body> {
    json_with(StatusCode::OK, value)
}

/// A JSON value under a status.
fn json_with<T: serde::Serialize>(status: StatusCode, value: &T) -> Response<Body> {
    let value = serde_json::to_value(value).unwrap_or(Value::Null);
    let mut answer = Response::new(Body::from(value.to_string()));
    *answer.status_mut() = status;
    let headers = answer.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}
