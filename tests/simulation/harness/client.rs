//! HTTP clients on the simulated network.
//!
//! [`Cluster::client`] is the client of the process tests: it pools connections and returns errors.
//! [`Cluster::request`] and its variants connect for each request, and report a failed connection as a 503.

use super::{ADMIN_PORT, CLIENT_PORT, Cluster, sleep_ms};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use headwater_harness::raw::Raw;
use headwater_harness::{Client, eventually};
use headwater_node_env::Connection;
use headwater_node_env::sim::World;
use http::header::HOST;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// Shorter than any node's idle timeout, so that a request never races with the server's close.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(1);

type Sender = SendRequest<Full<Bytes>>;

/// A connection on the simulated network.
pub type Socket = Raw<Box<dyn Connection>>;

pub fn client_url(node: u64) -> String {
    format!("http://n{node}:{CLIENT_PORT}")
}

pub fn admin_url(node: u64) -> String {
    format!("http://n{node}:{ADMIN_PORT}")
}

/// The URL of a path on a node's client listener.
pub fn url(node: u64, path: &str) -> String {
    format!("{}{path}", client_url(node))
}

/// Sends a request until it gets a response other than 503, as a client does during a failover.
pub async fn retry(request: headwater_harness::http::Request<'_>) -> Result<headwater_harness::Response> {
    eventually("a response other than 503", || async {
        let response = request.clone().follow().await.and_then(|response| {
            ensure!(response.status != 503, "{}", response.describe());
            Ok(response)
        });
        if response.is_err() {
            sleep_ms(100).await;
        }
        response
    })
    .await
}

/// Whether the response is a 503 with `Retry-After`.
pub fn is_retryable(response: &headwater_harness::Response) -> bool {
    response.status == 503 && response.header("retry-after").is_some()
}

/// The `Host` header. The admin API rejects other names to prevent DNS rebinding.
fn host(authority: &str) -> &str {
    if authority.ends_with(&format!(":{ADMIN_PORT}")) { "localhost" } else { authority }
}

async fn connect(world: &World, authority: &str) -> Result<Sender> {
    let connection = world.env("client").net.connect(authority).await?;
    let (sender, driver) = handshake(TokioIo::new(connection)).await?;
    tokio::spawn(driver);
    Ok(sender)
}

/// Open connections, with their authority and the time of their last response.
#[derive(Clone, Default)]
struct Pool(Arc<Mutex<Vec<(String, Instant, Sender)>>>);

impl Pool {
    fn take(&self, authority: &str) -> Option<Sender> {
        let (mut open, now) = (self.0.lock().unwrap(), Instant::now());
        let expired = open.partition_point(|(_, used, _)| now - *used >= POOL_IDLE_TIMEOUT);
        open.drain(..expired);
        let index = open.iter().rposition(|(to, _, sender)| to == authority && sender.is_ready())?;
        Some(open.remove(index).2)
    }

    fn put(&self, authority: String, sender: Sender) {
        self.0.lock().unwrap().push((authority, Instant::now(), sender));
    }
}

/// A complete HTTP response.
#[derive(Debug)]
pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Response {
    /// The body as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }
}

impl Cluster {
    /// A client with a connection pool, on the machine `client`.
    pub fn client(&self) -> Client {
        self.client_where(|_| true)
    }

    /// Like [`Cluster::client`], but requests fail at once unless their host `is_reachable`.
    pub fn client_where(&self, is_reachable: impl Fn(&str) -> bool + Send + Sync + 'static) -> Client {
        let (world, pool) = (self.world.clone(), Pool::default());
        Client::over(move |mut request| {
            let (world, pool) = (world.clone(), pool.clone());
            let is_reachable = request.uri().host().is_some_and(&is_reachable);
            Box::pin(async move {
                ensure!(is_reachable, "no route to host");
                let authority = request.uri().authority().context("missing authority")?.to_string();
                let mut sender = match pool.take(&authority) {
                    Some(sender) => sender,
                    None => connect(&world, &authority).await?,
                };
                request.headers_mut().insert(HOST, host(&authority).parse()?);
                *request.uri_mut() = request.uri().path_and_query().context("missing path")?.clone().into();
                let response = sender.send_request(request).await?;
                pool.put(authority, sender);
                Ok(response)
            })
        })
    }

    pub async fn socket(&self, node: u64, port: u16) -> Result<Socket> {
        Ok(Raw::over(self.world.env("client").net.connect(&format!("n{node}:{port}")).await?))
    }

    /// Sends a request to a node without following redirects.
    pub async fn request(&self, node: u64, method: Method, path: &str, body: &str) -> Response {
        self.send(&format!("n{node}:{CLIENT_PORT}"), method, path, &[], body).await
    }

    /// Sends a request to a node's admin API.
    pub async fn admin(&self, node: u64, method: Method, path: &str, body: &str) -> Response {
        self.send(&format!("n{node}:{ADMIN_PORT}"), method, path, &[], body).await
    }

    /// Like [`Cluster::admin`], with a header and no body.
    pub async fn admin_with(&self, node: u64, header: (&str, &str), method: Method, path: &str) -> Response {
        self.send(&format!("n{node}:{ADMIN_PORT}"), method, path, &[header], "").await
    }

    /// Sends a request to a node and follows redirects.
    pub async fn follow(&self, node: u64, method: Method, path: &str, body: &str) -> Response {
        self.follow_with(node, method, path, &[], body).await
    }

    /// Like [`Cluster::follow`], with additional headers.
    pub async fn follow_with(
        &self,
        node: u64,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Response {
        let mut authority = format!("n{node}:{CLIENT_PORT}");
        for _ in 0..5 {
            let response = self.send(&authority, method.clone(), path, headers, body).await;
            if response.status != StatusCode::TEMPORARY_REDIRECT {
                return response;
            }
            let location = response.headers["location"].to_str().unwrap();
            let rest = location.strip_prefix("http://").unwrap();
            let (host, target) = rest.split_at(rest.find('/').unwrap());
            assert_eq!(target, path, "the redirect must preserve the target");
            authority = host.to_owned();
        }
        panic!("too many redirects");
    }

    /// Like [`Cluster::follow`], and retries on 503.
    pub async fn follow_retrying(&self, node: u64, method: Method, path: &str, body: &str) -> Response {
        self.send_with_retries(node, method, path, body).await.0
    }

    /// Like [`Cluster::follow_retrying`], and also returns whether it had to retry.
    pub(super) async fn send_with_retries(
        &self,
        node: u64,
        method: Method,
        path: &str,
        body: &str,
    ) -> (Response, bool) {
        for tries in 0..100 {
            let response = self.follow(node, method.clone(), path, body).await;
            if response.status != StatusCode::SERVICE_UNAVAILABLE {
                return (response, tries > 0);
            }
            sleep_ms(200).await;
        }
        panic!("{method} {path}: every attempt returned 503");
    }

    async fn send(
        &self,
        authority: &str,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Response {
        // A connection failure counts as a 503.
        let sent = self.try_send(authority, method, path, headers, body).await;
        let status = StatusCode::SERVICE_UNAVAILABLE;
        sent.unwrap_or(Response { status, headers: HeaderMap::new(), body: Bytes::new() })
    }

    async fn try_send(
        &self,
        authority: &str,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Option<Response> {
        let mut sender = connect(&self.world, authority).await.ok()?;
        let request = Request::builder().method(method).uri(path).header(HOST, host(authority));
        let request = request.header("content-type", "text/plain");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let request = request.body(Full::new(Bytes::from(body.to_owned()))).unwrap();
        let (head, body) = sender.send_request(request).await.ok()?.into_parts();
        let body = body.collect().await.ok()?.to_bytes();
        Some(Response { status: head.status, headers: head.headers, body })
    }
}
