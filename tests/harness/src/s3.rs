//! S3 with fault injection: a proxy in front of MinIO that can lose responses, return errors before or after a
//! request takes effect, delay requests or block them.

use crate::minio::Minio;
use anyhow::Result;
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::client::legacy::connect::{HttpConnector, capture_connection};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// A node's access key is this prefix and its id, which tells the proxy who sent a request.
const ACCESS_KEY_PREFIX: &str = "node-";

/// What happens to a request that a [`Rule`] selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The request takes effect, and the connection closes without a response.
    LoseResponse,
    /// The request takes effect, but the response has this status.
    FailAfterApplying(u16),
    /// The request has no effect, and the response has this status.
    FailWithoutApplying(u16),
    /// The request is delayed.
    Delay(Duration),
    /// The request has no effect and gets no response until the rules change.
    Hang,
}

type Matches = Box<dyn Fn(&Method, &str) -> bool + Send + Sync>;

/// Selects the requests that a fault affects.
pub struct Rule {
    matches: Matches,
    node: Option<u64>,
    percent: u64,
    left: u64,
    effect: Effect,
}

impl Rule {
    /// Selects every request whose method and path match.
    pub fn new(effect: Effect, matches: impl Fn(&Method, &str) -> bool + Send + Sync + 'static) -> Rule {
        Rule { matches: Box::new(matches), node: None, percent: 100, left: u64::MAX, effect }
    }

    /// Selects every PUT.
    pub fn puts(effect: Effect) -> Rule {
        Rule::new(effect, |method, _| method == Method::PUT)
    }

    /// Selects every request of one node.
    pub fn of_node(effect: Effect, node: u64) -> Rule {
        Rule { node: Some(node), ..Rule::new(effect, |_, _| true) }
    }

    /// Limits the rule to a percentage of requests, chosen by a fixed random sequence.
    pub fn percent(mut self, percent: u64) -> Rule {
        self.percent = percent;
        self
    }

    /// Limits the rule to the first `times` matches.
    pub fn times(mut self, times: u64) -> Rule {
        self.left = times;
        self
    }
}

#[derive(Default)]
struct Inner {
    rules: Vec<Rule>,
    random: u64,
    affected: u64,
    requests: BTreeMap<String, u64>,
}

impl Inner {
    fn decide(&mut self, source: Option<u64>, method: &Method, path: &str) -> Option<Effect> {
        *self.requests.entry(method.to_string()).or_default() += 1;
        // SplitMix64, so that the same rules and requests give the same faults.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        let rule = self.rules.iter_mut().find(|rule| {
            let node = rule.node.is_none_or(|node| source == Some(node));
            rule.left > 0 && node && (rule.matches)(method, path) && mixed % 100 < rule.percent
        })?;
        rule.left -= 1;
        self.affected += 1;
        Some(rule.effect)
    }
}

type Upstream = hyper_util::client::legacy::Client<HttpConnector, Full<Bytes>>;

/// The proxy between the nodes and the store.
pub struct StoreProxy {
    address: SocketAddr,
    inner: Arc<Mutex<Inner>>,
    changed: Arc<tokio::sync::Notify>,
    task: JoinHandle<()>,
    server: Option<Minio>,
}

impl StoreProxy {
    /// Starts a MinIO of its own in `directory`, which accepts the keys of [`StoreProxy::environment`].
    pub async fn with_server(directory: &Path) -> Result<StoreProxy> {
        let server = Minio::start(directory).await?;
        server.allow_anonymous_access().await?;
        let mut proxy = StoreProxy::start(server.endpoint()).await?;
        proxy.server = Some(server);
        Ok(proxy)
    }

    /// Listens on a free port and relays to the store at this URL.
    pub async fn start(endpoint: &str) -> Result<StoreProxy> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let inner = Arc::new(Mutex::new(Inner::default()));
        let changed = Arc::new(tokio::sync::Notify::new());
        let exchange = Exchange {
            endpoint: endpoint.into(),
            inner: inner.clone(),
            changed: changed.clone(),
            upstream: hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build_http(),
        };
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let exchange = exchange.clone();
                tokio::spawn(async move {
                    let service = service_fn(move |request| {
                        let exchange = exchange.clone();
                        async move { exchange.handle(request).await }
                    });
                    let _ = stream.set_nodelay(true);
                    // An error here is a lost response, injected or not.
                    let http = hyper::server::conn::http1::Builder::new();
                    let _ = http.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        Ok(StoreProxy { address, inner, changed, task, server: None })
    }

    /// The variables that point a node at this proxy.
    pub fn environment(&self, node: u64) -> BTreeMap<String, String> {
        let access_key = format!("{ACCESS_KEY_PREFIX}{node}");
        let endpoint = format!("http://{}", self.address);
        [
            ("AWS_ENDPOINT", endpoint.as_str()),
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", access_key.as_str()),
            ("AWS_SECRET_ACCESS_KEY", "test"),
            ("AWS_REGION", "us-east-1"),
            ("AWS_DEFAULT_REGION", "us-east-1"),
        ]
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
    }

    /// Replaces the active faults.
    pub fn plant(&self, rules: Vec<Rule>) {
        let mut inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        inner.rules = rules;
        drop(inner);
        self.changed.notify_waiters();
    }

    /// Clears all faults.
    pub fn clear(&self) {
        self.plant(Vec::new());
    }

    /// How many requests a fault has affected.
    pub fn affected(&self) -> u64 {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner).affected
    }

    /// How many requests with this method have arrived.
    pub fn requests(&self, method: &str) -> u64 {
        let inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        inner.requests.get(method).copied().unwrap_or(0)
    }
}

impl Drop for StoreProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Clone)]
struct Exchange {
    endpoint: Arc<str>,
    inner: Arc<Mutex<Inner>>,
    changed: Arc<tokio::sync::Notify>,
    upstream: Upstream,
}

/// Closes the connection without a response.
#[derive(Debug)]
struct Lost;

impl std::fmt::Display for Lost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the response is lost")
    }
}

impl std::error::Error for Lost {}

impl Exchange {
    async fn handle(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Lost> {
        let (parts, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| Lost)?.to_bytes();
        let path = parts.uri.path_and_query().map_or("/", |p| p.as_str()).to_owned();
        let changed = self.changed.notified();
        let effect = {
            let mut inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
            inner.decide(sender(&parts.headers), &parts.method, &path)
        };
        match effect {
            Some(Effect::FailWithoutApplying(status)) => return Ok(error_response(status)),
            Some(Effect::Delay(time)) => tokio::time::sleep(time).await,
            Some(Effect::Hang) => {
                changed.await;
                return Err(Lost);
            }
            _ => {}
        }
        let response = self.relay(parts.method, &path, parts.headers, body).await.map_err(|_| Lost)?;
        match effect {
            Some(Effect::LoseResponse) => Err(Lost),
            Some(Effect::FailAfterApplying(status)) => Ok(error_response(status)),
            _ => Ok(response),
        }
    }

    async fn relay(
        &self,
        method: Method,
        path: &str,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Full<Bytes>>> {
        // The server does not know the nodes' access keys.
        let authorization = headers.get("authorization").and_then(|value| value.to_str().ok());
        if authorization.is_some_and(|value| value.contains(ACCESS_KEY_PREFIX)) {
            headers.remove("authorization");
        }
        let uri: Uri = format!("{}{path}", self.endpoint).parse()?;
        let mut request = Request::builder().method(method).uri(uri).body(Full::new(body))?;
        *request.headers_mut() = headers;
        let connection = capture_connection(&mut request);
        let (parts, body) = self.upstream.request(request).await?.into_parts();
        // MinIO closes the connection after rejecting a PUT, without `Connection: close`.
        if !parts.status.is_success()
            && let Some(connection) = &*connection.connection_metadata()
        {
            connection.poison();
        }
        let body = body.collect().await?.to_bytes();
        let mut response = Response::new(Full::new(body));
        *response.status_mut() = parts.status;
        *response.headers_mut() = parts.headers;
        response.headers_mut().remove("transfer-encoding");
        response.headers_mut().remove("connection");
        Ok(response)
    }
}

/// The node whose access key signed a request.
fn sender(headers: &HeaderMap) -> Option<u64> {
    let (_, credential) = headers.get("authorization")?.to_str().ok()?.split_once("Credential=")?;
    credential.strip_prefix(ACCESS_KEY_PREFIX)?.split('/').next()?.parse().ok()
}

fn error_response(status: u16) -> Response<Full<Bytes>> {
    let code = match status {
        403 => "AccessDenied",
        409 => "ConditionalRequestConflict",
        412 => "PreconditionFailed",
        429 | 503 => "SlowDown",
        _ => "InternalError",
    };
    let body = format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>planted</Message></Error>");
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response
}
