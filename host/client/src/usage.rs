//! Reads the usage of a prefix through the client listener.

use crate::request::Request;
use crate::session::Session;
use crate::{Error, Result};
use http::Method;
use serde::{Deserialize, Serialize};

/// The usage of a prefix, and one page of the segments below it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UsagePage {
    /// The prefix as a whole.
    pub total: Usage,
    /// The segments that have streams or totals.
    pub segments: Vec<Usage>,
    /// The `from` argument for the next page, or `None` on the last.
    pub next: Option<String>,
    /// The last this many seconds may be missing from the byte counts and the totals.
    pub max_age_seconds: u64,
}

/// What the streams of a prefix hold, and their traffic. Only a prefix that has or had a quota has totals of that.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Usage {
    /// The prefix with a trailing slash, or the name of a stream that has none below it.
    pub prefix: String,
    /// The number of streams.
    pub streams: u64,
    /// Retained bytes.
    pub bytes: u64,
    /// The quota of exactly this prefix.
    pub quota: Option<Quota>,
    /// Bytes that appends and creates have stored.
    pub appended_bytes: Option<u64>,
    /// Bytes sent to readers.
    pub read_bytes: Option<u64>,
    /// Admitted requests.
    pub requests: Option<u64>,
    /// When these totals begin, in Unix milliseconds. `None` until something is counted.
    pub since_ms: Option<u64>,
}

/// The limits of a prefix. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Quota {
    /// Streams.
    pub streams: Option<u64>,
    /// Retained bytes.
    pub bytes: Option<u64>,
    /// Live readers on each node.
    pub live_readers: Option<u64>,
    /// Requests per second on each node.
    pub request_rate: Option<u64>,
    /// Body bytes per second on each node.
    pub byte_rate: Option<u64>,
}

pub async fn page(session: &Session, prefix: &str, from: Option<&str>) -> Result<UsagePage> {
    let mut request = Request::new(Method::GET, "/__ds/usage");
    let parameters = [("prefix", prefix)].into_iter().chain(from.map(|it| ("from", it)));
    let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    request.query = format!("?{query}");
    let response = session.send(&request).await?;
    serde_json::from_slice(&response.body)
        .map_err(|error| Error::response(format!("invalid usage report from {}: {error}", response.url)))
}
