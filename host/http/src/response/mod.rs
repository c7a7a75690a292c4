//! Common response headers and small responses.
//!
//! CORS and browser security headers are added here, to every response, including redirects and errors.

pub(crate) mod live;

use crate::body::Body;
use crate::cors::Pages;
use bytes::Bytes;
use headwater_node_env::boxed;
use headwater_node_protocol::headers::names;
use headwater_node_protocol::hex;
use http::header::{self, Entry, HeaderMap, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use http_body_util::BodyExt;

/// Methods that streams support.
pub(crate) const ALLOWED_METHODS: HeaderValue =
    HeaderValue::from_static("GET, HEAD, POST, PUT, DELETE, OPTIONS");
/// Methods that pages of other origins may use. Only subscriptions support `PATCH`.
const CORS_METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS");
/// Request headers allowed across origins.
const ALLOWED_HEADERS: HeaderValue = HeaderValue::from_static(
    "content-type, authorization, if-none-match, stream-seq, stream-expected-offset, stream-ttl, \
     stream-expires-at, stream-closed, stream-forked-from, stream-fork-offset, stream-fork-sub-offset, \
     producer-id, producer-epoch, producer-seq, x-request-id, last-event-id, if-match, \
     headwater-close-after, headwater-close-reason",
);
const EXPOSED_HEADERS: HeaderValue = HeaderValue::from_static(
    "stream-next-offset, stream-up-to-date, stream-closed, stream-cursor, stream-ttl, stream-expires-at, \
     stream-sse-data-encoding, producer-epoch, producer-seq, producer-expected-seq, producer-received-seq, \
     location, retry-after, etag, content-type, content-encoding, vary, x-request-id, headwater-owner, \
     headwater-policy, headwater-earliest-offset, headwater-no-quorum, stream-offset, headwater-retain-age, \
     headwater-retain-bytes, headwater-close-after, headwater-close-reason, headwater-stream-tag",
);
/// The subset that a successful append can have. The full list would be over half of the response.
pub(crate) const EXPOSED_APPEND_HEADERS: HeaderValue = HeaderValue::from_static(
    "stream-next-offset, stream-closed, producer-epoch, producer-seq, x-request-id, headwater-owner, \
     headwater-policy",
);
/// Common types in which a browser runs no script. They must match as a whole: a browser takes
/// `text/plain; a=b, text/html` for HTML.
const INERT_TYPES: [&str; 4] =
    ["application/json", "text/event-stream", "application/octet-stream", "text/plain"];
const ANY: HeaderValue = HeaderValue::from_static("*");
const A_DAY: HeaderValue = HeaderValue::from_static("86400");
/// Forbids caching.
pub(crate) const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");
/// The content type of server-sent events.
pub(crate) const EVENT_STREAM: HeaderValue = HeaderValue::from_static("text/event-stream");
/// The value of a boolean header.
pub(crate) const TRUE: HeaderValue = HeaderValue::from_static("true");

/// A response without a body.
pub(crate) fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::Empty);
    *response.status_mut() = status;
    // The common headers alone outgrow the default capacity.
    response.headers_mut().reserve(8);
    response
}

pub(crate) fn json_response(status: StatusCode, body: &serde_json::Value) -> Response<Body> {
    let mut response = empty(status);
    let mut text = body.to_string();
    // A slow client keeps the whole buffer.
    text.shrink_to_fit();
    *response.body_mut() = Body::Full(text.into());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::CACHE_CONTROL, NO_STORE);
    response
}

/// Buffers the response to an append, which has a problem or no body.
pub(crate) async fn collect(response: Response<Body>) -> Response<Bytes> {
    let (head, body) = response.into_parts();
    let body = match body {
        Body::Empty => Bytes::new(),
        Body::Full(bytes) => bytes,
        Body::Stream(body) => boxed(|| body.collect()).await.map(|body| body.to_bytes()).unwrap_or_default(),
    };
    Response::from_parts(head, body)
}

/// Completes the buffered response to a request whose headers are unknown.
pub(crate) fn into_bytes(mut response: Response<Body>) -> Response<Bytes> {
    add_browser_headers(response.headers_mut(), Pages::Any);
    response.map(|body| match body {
        Body::Full(bytes) => bytes,
        _ => Bytes::new(),
    })
}

/// The CORS preflight response. Any node sends it, for any path.
pub(crate) fn preflight(requested: &HeaderMap) -> Response<Body> {
    let mut response = empty(StatusCode::NO_CONTENT);
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, CORS_METHODS);
    // Allow every requested header: nothing depends on a header that a page could not set.
    let lines: Vec<_> =
        requested.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS).iter().map(HeaderValue::as_bytes).collect();
    let wanted = HeaderValue::from_bytes(&lines.join(&b',')).ok().filter(|wanted| !wanted.is_empty());
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, wanted.unwrap_or(ALLOWED_HEADERS));
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, A_DAY);
    headers.insert(header::ALLOW, ALLOWED_METHODS);
    response
}

/// The client's request id if it is safe to log and forward, otherwise a new one.
pub(crate) fn request_id(requested: &HeaderMap, new: impl FnOnce() -> u64) -> HeaderValue {
    let usable = |id: &&HeaderValue| id.len() <= 128 && !id.is_empty() && id.to_str().is_ok();
    requested.get(names::REQUEST_ID).filter(usable).cloned().unwrap_or_else(|| new_request_id(new()))
}

/// Formats a generated request id.
pub(crate) fn new_request_id(number: u64) -> HeaderValue {
    // Unlike a copy, this needs no second allocation when it is cloned.
    let id = Bytes::from_owner(hex::digits::<16>(number));
    HeaderValue::from_maybe_shared(id).expect("hex digits are a header value")
}

/// Adds the headers that every response carries.
pub(crate) fn finish(response: &mut Response<Body>, request_id: HeaderValue, pages: Pages) {
    let headers = response.headers_mut();
    add_browser_headers(headers, pages);
    headers.insert(names::REQUEST_ID, request_id);
}

/// Keeps a cacheable response out of shared caches.
pub(crate) fn make_private(headers: &mut HeaderMap) {
    let current = headers.get(header::CACHE_CONTROL).and_then(|value| value.to_str().ok());
    let Some(current) = current.filter(|it| *it != "no-store" && !it.starts_with("private")) else { return };
    let private = format!("private, {}", current.strip_prefix("public, ").unwrap_or(current));
    headers.insert(header::CACHE_CONTROL, private.try_into().expect("built from a header value"));
    // A browser must not serve it to the next user.
    add_vary(headers, HeaderValue::from_static("authorization"));
}

/// Adds a name to `Vary`, and leaves one line of it, because nginx's cache may heed only the last.
pub(crate) fn add_vary(headers: &mut HeaderMap, name: HeaderValue) {
    match headers.entry(header::VARY) {
        Entry::Vacant(entry) => {
            entry.insert(name);
        }
        Entry::Occupied(mut entry) => {
            let names: Vec<_> = entry.iter().chain([&name]).map(HeaderValue::as_bytes).collect();
            let line = names.join(&b", "[..]);
            entry.insert(line.try_into().expect("built from header values"));
        }
    }
}

/// Keeps a browser from running a stream's data as a page of this origin.
///
/// A 304 has no type, and so always adds the header to the cached response.
pub(crate) fn sandbox(response: &mut Response<Body>) {
    if !matches!(response.status(), StatusCode::OK | StatusCode::NOT_MODIFIED) {
        return;
    }

    let headers = response.headers_mut();
    if !headers.get(header::CONTENT_TYPE).is_some_and(|kind| INERT_TYPES.iter().any(|inert| kind == inert)) {
        headers.insert(header::CONTENT_SECURITY_POLICY, const { HeaderValue::from_static("sandbox") });
    }
}

/// Adds CORS and browser security headers.
fn add_browser_headers(headers: &mut HeaderMap, pages: Pages) {
    let (origin, resource_policy) = match pages {
        Pages::Any => (Some(ANY), const { HeaderValue::from_static("cross-origin") }),
        Pages::Only(origin) => {
            add_vary(headers, const { HeaderValue::from_static("origin") });
            (origin, const { HeaderValue::from_static("same-origin") })
        }
    };

    match origin {
        Some(origin) => headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin),
        // The owner's response to a forwarded request has one.
        None => headers.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN),
    };
    headers.entry(header::ACCESS_CONTROL_EXPOSE_HEADERS).or_insert(EXPOSED_HEADERS);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
    headers.insert(CROSS_ORIGIN_RESOURCE_POLICY, resource_policy);
}

pub(crate) const CROSS_ORIGIN_RESOURCE_POLICY: HeaderName =
    HeaderName::from_static("cross-origin-resource-policy");
