//! Lists streams and subscriptions through the client listener.

use crate::request::Request;
use crate::session::Session;
use crate::{CloseReason, Error, Result};
use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

const MAX_PAGE: usize = 1000;

/// One page of a listing.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Page {
    /// Streams, ordered by name, or in reverse.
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

impl ListedStream {
    /// Whether the stream is closed. A close can appear late, but never early. `None` if the server does not say.
    pub fn is_closed(&self) -> Option<bool> {
        self.details.get("closed")?.as_bool()
    }

    /// Why the stream was closed, unless that was an ordinary close.
    pub fn close_reason(&self) -> Option<CloseReason> {
        self.details.get("close_reason")?.as_str().map(CloseReason::parse)
    }
}

/// The page that [`Client::list_with`](crate::Client::list_with) returns.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ListOptions {
    after: Option<String>,
    limit: Option<usize>,
    descending: bool,
}

impl ListOptions {
    /// Continues after this name, in the order of the listing. Pass [`Page::next`].
    pub fn after(self, name: impl Into<String>) -> ListOptions {
        ListOptions { after: Some(name.into()), ..self }
    }

    /// The size of the page, from 1 to the default of 1,000.
    pub fn limit(self, limit: usize) -> ListOptions {
        ListOptions { limit: Some(limit), ..self }
    }

    /// Whether to begin with the last name.
    pub fn descending(self, descending: bool) -> ListOptions {
        ListOptions { descending, ..self }
    }

    fn query(&self, prefix: &str) -> String {
        let mut query = url::form_urlencoded::Serializer::new(String::new());
        query.append_pair("prefix", prefix);
        query.append_pair("limit", &self.limit.unwrap_or(MAX_PAGE).to_string());
        if let Some(name) = &self.after {
            query.append_pair("after", name);
        }
        if self.descending {
            query.append_pair("order", "desc");
        }
        query.finish()
    }
}

pub async fn page(session: &Session, prefix: &str, options: &ListOptions) -> Result<Page> {
    let mut request = Request::new(Method::GET, "/__ds/streams");
    request.query = format!("?{}", options.query(prefix));
    fetch(session, &request).await
}

#[derive(Deserialize)]
struct SubscriptionPage {
    subscriptions: Vec<String>,
    next: Option<String>,
}

pub async fn subscriptions(session: &Session, root: &str) -> Result<Vec<String>> {
    let path = format!("{root}__ds/subscriptions");
    let mut request = Request::new(Method::GET, &path);
    let mut paths = Vec::new();
    loop {
        let page: SubscriptionPage = fetch(session, &request).await?;
        paths.extend(page.subscriptions);

        let Some(next) = page.next else { return Ok(paths) };
        request.query = format!("?after={next}");
    }
}

async fn fetch<T: DeserializeOwned>(session: &Session, request: &Request<'_>) -> Result<T> {
    let response = session.send(request).await?;
    serde_json::from_slice(&response.body)
        .map_err(|error| Error::response(format!("invalid listing from {}: {error}", response.url)))
}
