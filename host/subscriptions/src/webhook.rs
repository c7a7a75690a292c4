//! The webhook HTTP client.
//!
//! It resolves the host once, validates the addresses and connects to a validated one, which defeats DNS
//! rebinding. It never follows redirects and reads a bounded amount of the response.

use super::address::{self, Forbidden, Target};
use bytes::{Bytes, BytesMut};
use headwater_node_env::{Connection, Env};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Timeout for each connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Response size limit. Only `{"done":true}` is meaningful.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// Sends webhooks.
pub(crate) struct Sender {
    env: Env,
    loopback: bool,
}

/// Why a delivery failed or has an unknown outcome.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    /// The target is forbidden.
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    /// DNS resolution, the connection or TLS failed.
    #[error("{0}")]
    Connection(#[from] io::Error),
    /// The HTTP exchange failed.
    #[error("{0}")]
    Http(#[from] hyper::Error),
    /// Any status that is not a success.
    #[error("webhook responded with {0}")]
    Status(StatusCode),
    /// The request timed out.
    #[error("webhook timed out after {0:?}")]
    Timeout(Duration),
}

impl Sender {
    /// `loopback` allows loopback targets.
    pub(crate) fn new(env: Env, loopback: bool) -> Sender {
        Sender { env, loopback }
    }

    /// Validates a URL and its resolved addresses. A host that does not resolve is accepted and checked on
    /// delivery.
    pub(crate) async fn check(&self, url: &str) -> Result<(), Forbidden> {
        let target = Target::parse(url, self.loopback)?;
        match self.env.timeout(CONNECT_TIMEOUT, self.addresses(&target)).await {
            Some(Err(SendError::Forbidden(why))) => Err(why),
            _ => Ok(()),
        }
    }

    /// Sends one request without retrying and returns the body of a successful response.
    pub(crate) async fn send(
        &self,
        url: &str,
        signature: HeaderValue,
        body: Bytes,
        limit: Duration,
    ) -> Result<Bytes, SendError> {
        let target = Target::parse(url, self.loopback)?;
        let exchange = self.exchange(&target, signature, body);
        self.env.timeout(limit, exchange).await.unwrap_or(Err(SendError::Timeout(limit)))
    }

    async fn exchange(
        &self,
        target: &Target,
        signature: HeaderValue,
        body: Bytes,
    ) -> Result<Bytes, SendError> {
        let connection = self.connect(target).await?;
        let request = Request::post(&target.path)
            .header(header::HOST, &target.authority)
            .header(header::CONTENT_TYPE, "application/json")
            .header("webhook-signature", signature)
            .body(body)
            .map_err(io::Error::other)?;
        headwater_node_outbound::exchange(connection, request, read_response).await
    }

    async fn connect(&self, target: &Target) -> Result<Box<dyn Connection>, SendError> {
        let mut failed = io::Error::other("DNS lookup returned no addresses");
        for ip in self.addresses(target).await? {
            let authority = SocketAddr::new(ip, target.port).to_string();
            match self.env.timeout(CONNECT_TIMEOUT, self.env.net.connect(&authority)).await {
                Some(Ok(connection)) if target.tls => {
                    return Ok(headwater_node_outbound::secure(&self.env, &target.host, connection).await?);
                }
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(error)) => failed = error,
                None => failed = io::Error::other(format!("timed out connecting to {authority}")),
            }
        }
        Err(failed.into())
    }

    /// Resolves the target to its allowed addresses. Fails if it has only forbidden ones.
    async fn addresses(&self, target: &Target) -> Result<Vec<IpAddr>, SendError> {
        let found = match target.ip {
            Some(ip) => vec![ip],
            None => self.env.net.resolve(&target.host).await?,
        };
        let (allowed, refused): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|ip| address::check(*ip, self.loopback).is_ok());
        match refused.first() {
            Some(ip) if allowed.is_empty() => {
                tracing::info!(host = target.host, %ip, "webhook host resolves to a forbidden address");
                // Report the host name, so that internal addresses are not disclosed.
                Err(Forbidden::Private(target.host.clone()).into())
            }
            _ => Ok(allowed),
        }
    }
}

async fn read_response(response: Response<Incoming>) -> Result<Bytes, SendError> {
    match response.status().is_success() {
        true => Ok(read_body(response.into_body()).await),
        false => Err(SendError::Status(response.status())),
    }
}

/// Reads a body up to its end or first error. An oversized body is treated as empty.
async fn read_body(mut body: Incoming) -> Bytes {
    let mut bytes = BytesMut::new();
    while let Some(Ok(frame)) = body.frame().await {
        if let Ok(data) = frame.into_data() {
            bytes.extend_from_slice(&data);
        }
        if bytes.len() > MAX_RESPONSE_BYTES {
            return Bytes::new();
        }
    }
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::sim::World;
    use headwater_node_env::{BoxFuture, Listener, Net};
    use parking_lot::Mutex;
    use std::sync::Arc;

    /// A network with one host name whose addresses change, and no listeners.
    #[derive(Default)]
    struct Names {
        addresses: Mutex<Vec<IpAddr>>,
        tried: Mutex<Vec<String>>,
    }

    impl Net for Names {
        fn bind(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
            Box::pin(async { Err(io::Error::other("cannot bind")) })
        }

        fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
            self.tried.lock().push(authority.to_owned());
            Box::pin(async { Err(io::Error::other("connection refused")) })
        }

        fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
            let addresses = self.addresses.lock().clone();
            Box::pin(async move { Ok(addresses) })
        }
    }

    const URL: &str = "https://worker.example/hook";

    #[tokio::test(start_paused = true)]
    async fn rebinding_to_a_private_address_is_blocked() {
        let names = Arc::new(Names::default());
        let env = Env { net: names.clone(), ..World::new(1).env("n") };
        let sender = Sender::new(env, false);
        let resolve_to =
            |to: &[&str]| *names.addresses.lock() = to.iter().map(|ip| ip.parse().unwrap()).collect();
        let send = || sender.send(URL, HeaderValue::from_static("s"), Bytes::new(), Duration::from_secs(9));

        resolve_to(&["10.0.0.1"]);
        let refused = sender.check(URL).await.unwrap_err().to_string();
        assert!(
            refused.contains("worker.example") && !refused.contains("10.0.0.1"),
            "the error discloses the address: {refused}"
        );
        resolve_to(&["1.1.1.1"]);
        assert!(sender.check(URL).await.is_ok());
        assert!(matches!(send().await, Err(SendError::Connection(_))));
        resolve_to(&["169.254.169.254"]);
        assert!(matches!(send().await, Err(SendError::Forbidden(_))), "checked again on delivery");
        resolve_to(&["127.0.0.1", "1.0.0.1", "fd00::1"]);
        assert!(matches!(send().await, Err(SendError::Connection(_))));
        assert_eq!(*names.tried.lock(), ["1.1.1.1:443", "1.0.0.1:443"], "connects by address, never by name");
    }
}
