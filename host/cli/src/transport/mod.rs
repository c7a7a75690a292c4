//! The HTTP and HTTPS client shared by the admin and stream commands.
//!
//! A stored name must be sent byte for byte. Clients built on `url::Url`, such as reqwest, rewrite
//! `/a/../b` to `/b` and `/a\b` to `/a/b`, which can be other streams. hyper-util sends the path unchanged.

mod connector;

pub use connector::Connector;

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use headwater_env::Env;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::TokioExecutor;
use serde::Deserialize;
use std::error::Error;
use std::{fmt, io};
use url::Url;

/// Sends each request once, on a new connection. Does not follow redirects or use proxies.
pub struct Transport {
    client: Client<Connector, Full<Bytes>>,
    connector: Connector,
    url_flag: &'static str,
}

impl Transport {
    /// `url_flag` is the flag to suggest if the first connection is refused.
    pub fn new(env: Env, url_flag: &'static str) -> Transport {
        let connector = Connector::new(env);
        // No pooling: a write sent just as the server closes an idle connection could not be retried safely.
        let client = Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector.clone());
        Transport { client, connector, url_flag }
    }

    /// Whether any connection has been established, including its TLS handshake.
    pub fn has_connected(&self) -> bool {
        self.connector.has_connected()
    }

    /// Sends a request with an absolute URI, and returns once the response headers arrive.
    pub async fn send(&self, request: Request<Bytes>) -> anyhow::Result<Response<Incoming>> {
        self.client.request(request.map(Full::new)).await.map_err(|error| self.explain(error))
    }

    fn explain(&self, error: legacy::Error) -> anyhow::Error {
        let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
        match cause {
            Some(cause) if cause.kind() == io::ErrorKind::ConnectionRefused && !self.has_connected() => {
                anyhow!(
                    "connection refused; start a local cluster with `headwater dev`, or select a node \
                     with {} URL",
                    self.url_flag
                )
            }
            // A TLS failure is a connect error too, but a retry would not help.
            Some(cause) if error.is_connect() && is_network_failure(cause) => {
                anyhow::Error::new(io::Error::new(cause.kind(), cause.to_string())).context(Unreachable)
            }
            // Lets callers downcast to the I/O error.
            Some(cause) => io::Error::new(cause.kind(), cause.to_string()).into(),
            None => error.into(),
        }
    }
}

/// Marks an error that occurred before any of the request was sent.
#[derive(Debug)]
struct Unreachable;

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the node is unreachable")
    }
}

/// Whether a request failed because no connection could be established, and therefore had no effect.
pub fn is_unreachable(error: &anyhow::Error) -> bool {
    error.is::<Unreachable>()
}

fn is_network_failure(error: &io::Error) -> bool {
    !matches!(error.kind(), io::ErrorKind::Other | io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput)
}

/// Parses an `http` or `https` URL.
pub fn parse_url(text: &str) -> anyhow::Result<Url> {
    let url = Url::parse(text).with_context(|| format!("`{text}` is not a URL"))?;
    ensure!(
        matches!(url.scheme(), "http" | "https"),
        "unsupported URL `{text}`: expected http://HOST:PORT or https://HOST:PORT"
    );
    Ok(url)
}

/// Rejects a redirect that would resend an encrypted request in plain text.
pub fn check_redirect(from: &str, to: &str) -> anyhow::Result<()> {
    ensure!(
        (parse_url(from)?.scheme(), parse_url(to)?.scheme()) != ("https", "http"),
        "refusing a redirect from HTTPS to {to}; start the nodes with an https:// --advertise URL or with \
         --routing forward"
    );
    Ok(())
}

/// The message fields of a problem document. Both are optional, because an error may come from a proxy.
#[derive(Default, Deserialize)]
pub struct ErrorBody {
    pub title: Option<String>,
    pub detail: Option<String>,
}
