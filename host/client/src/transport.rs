//! Sends single HTTP/1.1 requests.
//!
//! A stored name must be sent byte for byte. Clients built on `url::Url`, such as reqwest, rewrite
//! `/a/../b` to `/b` and `/a\b` to `/a/b`, which can be other streams. hyper-util sends the path unchanged.

use crate::connector::Connector;
use crate::progress::{LastWrite, last_write};
use crate::{Error, ErrorKind, Result};
use bytes::Bytes;
use headwater_node_env::Env;
use http::uri::Scheme;
use http::{Method, Request, Response, Uri, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use std::error::Error as _;
use std::pin::pin;
use std::time::Duration;

/// Some firewalls reject requests without one.
pub(crate) const USER_AGENT: &str = concat!("headwater/", env!("CARGO_PKG_VERSION"));

/// Below the idle timeouts of nodes and common proxies. A write that is sent just as the server closes the
/// connection could not be retried safely.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// A slow receiver makes room in steps of uneven size, so a write may wait this many times longer than any before.
const WAIT_GROWTH: u64 = 6;

/// How long a connection may take no data before a request fails.
#[derive(Clone, Copy)]
pub(crate) struct Timeouts {
    /// While a part of the request waits to be written, unless the link has proved to be slow.
    pub write: Duration,
    /// From the end of the request to the response headers. At least as long as `write`.
    pub response: Duration,
}

impl Timeouts {
    pub fn both(timeout: Duration) -> Timeouts {
        Timeouts { write: timeout, response: timeout }
    }

    fn after(self, last: LastWrite) -> Duration {
        if !last.is_blocked {
            return self.response;
        }
        Duration::from_secs(last.longest_wait.as_secs() * WAIT_GROWTH).clamp(self.write, self.response)
    }
}

/// Sends each request once. Does not follow redirects.
pub struct Transport {
    client: Client<Connector, Full<Bytes>>,
    connector: Connector,
}

impl Transport {
    /// A transport that opens a new connection for each request.
    pub fn new(connector: Connector) -> Transport {
        let client = Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector.clone());
        Transport { client, connector }
    }

    /// A transport that reuses connections.
    pub(crate) fn pooled(connector: Connector) -> Transport {
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        Transport { client: builder.build(connector.clone()), connector }
    }

    /// Whether any connection has been established, including its TLS handshake.
    pub(crate) fn has_connected(&self) -> bool {
        self.connector.has_connected()
    }

    /// Whether requests to this URL go through a forward proxy.
    pub(crate) async fn is_proxied(&self, uri: &Uri) -> bool {
        self.connector.proxy(uri).await.is_some()
    }

    /// Sends a request with an absolute URI, and returns once the response headers arrive.
    pub async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Incoming>> {
        let is_plain = request.uri().scheme() == Some(&Scheme::HTTP);
        let proxy = self.connector.proxy(request.uri()).await;
        if let Some(credentials) = proxy.as_ref().filter(|_| is_plain).and_then(|proxy| proxy.basic_auth()) {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, credentials.clone());
        }
        request
            .headers_mut()
            .entry(header::USER_AGENT)
            .or_insert(header::HeaderValue::from_static(USER_AGENT));
        // hyper omits a length of zero, which some load balancers reject with 411.
        if request.body().is_empty() && matches!(*request.method(), Method::POST | Method::PUT) {
            request.headers_mut().insert(header::CONTENT_LENGTH, 0.into());
        }
        self.client.request(request.map(Full::new)).await.map_err(|error| explain(&error, is_plain))
    }

    /// Like [`Transport::send`], but fails once the request makes no progress. Connecting has its own timeout.
    pub(crate) async fn send_within(
        &self,
        env: &Env,
        mut request: Request<Bytes>,
        timeouts: Timeouts,
    ) -> Result<Response<Incoming>> {
        let connection = capture_connection(&mut request);
        let mut response = pin!(self.send(request));
        let mut next_check = timeouts.write;
        loop {
            if let Some(result) = env.timeout(next_check, &mut response).await {
                return result;
            }
            let Some(last) = last_write(&connection) else { continue };

            let timeout = timeouts.after(last);
            let left = (last.time + timeout).saturating_sub(env.clock.monotonic());
            if left.is_zero() {
                return Err(Error::new(ErrorKind::Interrupted, format!("timed out after {timeout:?}")));
            }
            next_check = left.min(timeouts.write);
        }
    }
}

fn explain(error: &legacy::Error, is_plain: bool) -> Error {
    let Some(cause) = error.source() else { return interrupted(error) };
    if let Some(connect) = cause.downcast_ref::<Error>() {
        return connect.clone();
    }
    if is_plain && cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse) {
        return Error::response(cause.to_string()).hint("if the server uses TLS, use https://");
    }
    interrupted(cause)
}

/// The error of a broken connection, with the whole chain of causes.
pub fn interrupted(error: &dyn std::error::Error) -> Error {
    let mut message = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        message = format!("{message}: {cause}");
        source = cause.source();
    }
    Error::new(ErrorKind::Interrupted, message)
}
