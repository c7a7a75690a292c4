//! Lists streams through the client listener.

use crate::request::Request;
use crate::session::Session;
use crate::{Error, Result};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// One page of a listing.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Page {
    /// Streams, ordered by name.
    pub streams: Vec<ListedStream>,
    /// The `after` argument for the next page, or `None` on the last.
    pub next: Option<String>,
}

/// A stream in a listing.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListedStream {
    /// The name, with its leading slash.
    pub name: String,
    /// The other fields that the server sent.
    #[serde(flatten)]
    pub details: Map<String, Value>,
}

pub async fn page(session: &Session, prefix: &str, after: Option<&str>) -> Result<Page> {
    let mut request = Request::new(Method::GET, "/__ds/streams");
    let parameters = [("prefix", prefix), ("limit", "1000")].into_iter().chain(after.map(|it| ("after", it)));
    let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    request.query = format!("?{query}");
    let response = session.send(&request).await?;
    serde_json::from_slice(&response.body)
        .map_err(|error| Error::response(format!("invalid listing from {}: {error}", response.url)))
}
