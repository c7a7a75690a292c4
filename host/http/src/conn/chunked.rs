//! Keeps `Connection: close` off responses without a length. Pure.
//!
//! With that header, Node's `fetch` takes the end of the connection for the end of the body, and so a part for the
//! whole. Without it, most clients send their next request into the closing connection. So a response has a length if
//! it is known to be the last, and a connection stays open for a moment after one that has none.

use headwater_node_protocol::fields;
use http::{HeaderMap, HeaderValue, Response, Version, header};
use http_body::Body;

/// Whether the response to a request must have a length, because HTTP/1.0 has no chunks, or because the client asks
/// for a close, which hyper always repeats in the response.
pub(crate) fn needs_length(version: Version, headers: &HeaderMap) -> bool {
    let is_close = |option: &[u8]| option.eq_ignore_ascii_case(b"close");
    version < Version::HTTP_11 || fields::list(headers, header::CONNECTION).any(is_close)
}

#[inline]
pub(crate) fn has_length(response: &Response<impl Body>) -> bool {
    response.body().size_hint().exact().is_some() || response.headers().contains_key(header::CONTENT_LENGTH)
}

/// Tells an HTTP/1 client not to reuse its connection, as far as that is safe.
pub(crate) fn announce_close(response: &mut Response<impl Body>) {
    if has_length(response) {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    } else {
        // Only Node honours this. It has no effect on how the end of the body is found.
        response.headers_mut().insert("keep-alive", HeaderValue::from_static("timeout=0"));
    }
}
