//! The collector's address, and the HTTP client that the OTLP library uses to reach it.

use crate::variables;
use bytes::Bytes;
use headwater_node_env::Env;
use http::{Request, Response};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;
use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use url::Url;

const TRACES_PATH: &str = "/v1/traces";
/// Bounds what a collector can write to the log.
const MAX_MESSAGE_BYTES: usize = 512;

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

/// Posts batches, and logs when an outage begins and ends. The library would discard the cause, and the
/// number of rejected spans.
pub(crate) struct Collector {
    env: Env,
    endpoint: Endpoint,
    timeout: Duration,
    is_failing: AtomicBool,
    /// Whether the last response reported a partial success.
    is_partial: AtomicBool,
    rejected_spans: AtomicU64,
}

impl Collector {
    pub(crate) fn new(env: Env, endpoint: Endpoint) -> Collector {
        Collector {
            env,
            endpoint,
            timeout: variables::timeout(),
            is_failing: false.into(),
            is_partial: false.into(),
            rejected_spans: 0.into(),
        }
    }

    /// How many spans of the last accepted request the collector rejected.
    pub(crate) fn rejected_spans(&self) -> u64 {
        self.rejected_spans.load(Relaxed)
    }

    /// A successful response can still report rejected spans, or a warning.
    fn record_partial_success(&self, body: &[u8]) {
        let partial = ExportTraceServiceResponse::decode(body).ok().and_then(|it| it.partial_success);
        let (rejected, message) = partial.map(|it| (it.rejected_spans, it.error_message)).unwrap_or_default();
        self.rejected_spans.store(rejected.try_into().unwrap_or(0), Relaxed);
        let is_partial = rejected > 0 || !message.is_empty();
        if !self.is_partial.swap(is_partial, Relaxed) && is_partial {
            let reason = &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)];
            tracing::warn!(endpoint = %self.endpoint, rejected, reason, "the trace collector reported a partial success");
        }
    }

    /// Whether the last request failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Relaxed)
    }
}

#[async_trait::async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let env = &self.env;
        let endpoint = &self.endpoint;
        let timeout = self.timeout;
        let result = env.timeout(timeout, headwater_node_outbound::send(env, &endpoint.0, request)).await;
        let result = result.unwrap_or_else(|| Err(anyhow::anyhow!("timed out after {timeout:?}")));
        match (&result, self.is_failing.swap(result.is_err(), Relaxed)) {
            (Err(error), false) => tracing::warn!(
                %endpoint,
                error = format!("{error:#}"),
                "cannot export traces; dropping spans until the collector at --otlp-endpoint accepts them"
            ),
            (Ok(_), true) => tracing::info!(%endpoint, "exporting traces again"),
            _ => {}
        }
        let response = result?;
        self.record_partial_success(response.body());
        Ok(response)
    }
}

impl fmt::Debug for Collector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Collector({})", self.endpoint)
    }
}
