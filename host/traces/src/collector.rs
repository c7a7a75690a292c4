//! The collector's address, and the HTTP client that the OTLP library uses to reach it.

use bytes::Bytes;
use headwater_env::Env;
use http::{Request, Response};
use opentelemetry_http::{HttpClient, HttpError};
use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use url::Url;

const TRACES_PATH: &str = "/v1/traces";
pub const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The URL to which spans are posted. It holds no credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint(Url);

/// Appends `/v1/traces` unless the path already ends with it.
impl FromStr for Endpoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Endpoint, &'static str> {
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let mut url = url.ok_or("expected an http:// or https:// URL, such as http://localhost:4318")?;
        if url.authority().contains('@') || url.query().is_some() || url.fragment().is_some() {
            return Err("expected a URL without credentials or a query; use OTEL_EXPORTER_OTLP_HEADERS");
        }
        let base = url.path().trim_end_matches('/').trim_end_matches(TRACES_PATH).to_owned();
        url.set_path(&format!("{base}{TRACES_PATH}"));
        Ok(Endpoint(url))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.as_str())
    }
}

/// Posts batches, and logs when an outage begins and ends. The library would discard the cause.
pub struct Collector {
    env: Env,
    endpoint: Endpoint,
    is_failing: AtomicBool,
}

impl Collector {
    pub fn new(env: Env, endpoint: Endpoint) -> Collector {
        Collector { env, endpoint, is_failing: false.into() }
    }

    /// Whether the last request failed.
    pub fn is_failing(&self) -> bool {
        self.is_failing.load(Relaxed)
    }
}

#[async_trait::async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (env, endpoint) = (&self.env, &self.endpoint);
        let result =
            env.timeout(EXPORT_TIMEOUT, headwater_node_outbound::send(env, &endpoint.0, request)).await;
        let result = result.unwrap_or_else(|| Err(anyhow::anyhow!("timed out after {EXPORT_TIMEOUT:?}")));
        match (&result, self.is_failing.swap(result.is_err(), Relaxed)) {
            (Err(error), false) => tracing::warn!(
                %endpoint,
                error = format!("{error:#}"),
                "cannot export traces; dropping spans until the collector at --otlp-endpoint accepts them"
            ),
            (Ok(_), true) => tracing::info!(%endpoint, "exporting traces again"),
            _ => {}
        }
        Ok(result?)
    }
}

impl fmt::Debug for Collector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Collector({})", self.endpoint)
    }
}
