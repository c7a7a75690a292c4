//! Keeps `Connection: close` off chunked responses. Pure.
//!
//! With that header, Node's `fetch` takes the end of the connection for the end of the body, and so a part for the
//! whole. Without it, most clients send their next request into the closing connection. So a response has a length if
//! it is known to be the last. That leaves a node that stops meanwhile, where `socket.rs` replaces hyper's header.

use crate::response::EVENT_STREAM;
use bytes::Bytes;
use headwater_node_protocol::fields;
use http::{HeaderMap, Response, Version, header};
use http_body::Body;
use memchr::memmem;

const CLOSE: &[u8] = b"\r\nconnection: close\r\n";
/// Tells Node not to reuse the connection, and has no effect on how it finds the end of the body.
const NO_REUSE: &[u8] = b"\r\nkeep-alive: timeout=0\r\n";

/// Whether the response to a request must have a length, because HTTP/1.0 has no chunks or the client asks for a close.
pub fn needs_length(version: Version, headers: &HeaderMap) -> bool {
    let is_close = |option: &[u8]| option.eq_ignore_ascii_case(b"close");
    version < Version::HTTP_11 || fields::list(headers, header::CONNECTION).any(is_close)
}

/// Whether a response lacks a length and is not SSE. There, the header makes the official client resume after a crash.
#[inline]
pub fn must_hide_close(response: &Response<impl Body>) -> bool {
    let headers = response.headers();
    if response.body().size_hint().exact().is_some() || headers.contains_key(header::CONTENT_LENGTH) {
        return false;
    }

    // A stream can have the content type of SSE, which is never compressed.
    headers.get(header::CONTENT_TYPE) != Some(&EVENT_STREAM) || headers.contains_key(header::CONTENT_ENCODING)
}

/// If `output` begins with a head that announces a close, returns its length and its replacement.
pub fn hide_close(output: &[u8]) -> Option<(usize, Bytes)> {
    let length = memmem::find(output, b"\r\n\r\n")? + 4;
    let head = &output[..length];
    let start = memmem::find(head, CLOSE)?;
    Some((length, [&head[..start], NO_REUSE, &head[start + CLOSE.len()..]].concat().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_head_is_changed() {
        let body = "\r\nconnection: close\r\n\r\n";
        assert_eq!(hide_close(format!("HTTP/1.1 200 OK\r\na: b\r\n\r\n{body}").as_bytes()), None);

        let head = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n";
        let replacement = "HTTP/1.1 200 OK\r\nkeep-alive: timeout=0\r\n\r\n";
        assert_eq!(hide_close(format!("{head}{body}").as_bytes()), Some((head.len(), replacement.into())));
    }
}
