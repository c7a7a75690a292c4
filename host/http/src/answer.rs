//! Answers: the headers that each of them carries, and the small ones that are made in several places.
//!
//! CORS and browser-security headers are put on here, once, for every answer, redirects and errors
//! included. Next: `route.rs`.

use crate::body::Body;
use headwater_node_protocol::headers::names;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Response, StatusCode};

/// What streams know, and pages of another origin may use.
pub const ALLOWED_METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, POST, PUT, DELETE, OPTIONS");
/// What such a page may send, and what it may see.
const ALLOWED_HEADERS: HeaderValue = HeaderValue::from_static(
    "content-type, authorization, if-none-match, stream-seq, stream-expected-offset, stream-ttl, \
     stream-expires-at, stream-closed, stream-forked-from, stream-fork-offset, stream-fork-sub-offset, \
     producer-id, producer-epoch, producer-seq, x-request-id, last-event-id",
);
const EXPOSED_HEADERS: HeaderValue = HeaderValue::from_static(
    "stream-next-offset, stream-up-to-date, stream-closed, stream-cursor, stream-ttl, stream-expires-at, \
     stream-sse-data-encoding, producer-epoch, producer-seq, producer-expected-seq, producer-received-seq, \
     location, retry-after, etag, content-type, content-encoding, vary, x-request-id, headwater-owner, \
     headwater-policy, headwater-earliest-offset",
);
const ANY: HeaderValue = HeaderValue::from_static("*");
const A_DAY: HeaderValue = HeaderValue::from_static("86400");
/// For answers that must not be kept.
pub const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");
/// The content type of server-sent events.
pub const EVENT_STREAM: HeaderValue = HeaderValue::from_static("text/event-stream");
/// For header values that say yes.
pub const TRUE: HeaderValue = HeaderValue::from_static("true");

/// An answer without a body.
pub fn empty(status: StatusCode) -> Response<Body> {
    let mut answer = Response::new(Body::Empty);
    *answer.status_mut() = status;
    answer
}

/// The answer to a preflight: any node gives it, for any name.
pub fn preflight(asked: &HeaderMap) -> Response<Body> {
    let mut answer = empty(StatusCode::NO_CONTENT);
    let headers = answer.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, ALLOWED_METHODS);
    // What the page wants to send it may send: nothing is decided by a header that a page could not set.
    let wanted = asked.get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned();
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, wanted.unwrap_or(ALLOWED_HEADERS));
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, A_DAY);
    headers.insert(header::ALLOW, ALLOWED_METHODS);
    answer
}

/// The id of a request: the one that it came with, if it can be logged and passed on, or a new one.
pub fn request_id(asked: &HeaderMap, new: impl FnOnce() -> u64) -> HeaderValue {
    let usable = |id: &&HeaderValue| id.len() <= 128 && !id.is_empty() && id.to_str().is_ok();
    asked.get(names::REQUEST_ID).filter(usable).cloned().unwrap_or_else(|| {
        HeaderValue::try_from(format!("{:x}", new())).expect("hex digits are a header value")
    })
}

/// Puts on what every answer carries.
pub fn finish(answer: &mut Response<Body>, request_id: HeaderValue) {
    let headers = answer.headers_mut();
    open_to_pages(headers);
    headers.insert(names::REQUEST_ID, request_id);
}

/// Whoever shows credentials may be the only one who is let through to this answer, by a proxy before this node: no
/// shared cache may keep it.
pub fn keep_from_others(asked: &HeaderMap, answer: &mut Response<Body>) {
    let shown = asked.contains_key(header::AUTHORIZATION) || asked.contains_key(header::COOKIE);
    let kept = answer.headers().get(header::CACHE_CONTROL).filter(|_| shown);
    let rest = kept.and_then(|kept| kept.to_str().ok()?.strip_prefix("public"));
    if let Some(private) = rest.and_then(|rest| HeaderValue::try_from(format!("private{rest}")).ok()) {
        answer.headers_mut().insert(header::CACHE_CONTROL, private);
    }
}

/// Lets pages of any origin read the answer, and nothing else be made of it.
pub fn open_to_pages(headers: &mut HeaderMap) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, ANY);
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED_HEADERS);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CROSS_ORIGIN_RESOURCE_POLICY, HeaderValue::from_static("cross-origin"));
}

const CROSS_ORIGIN_RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");
