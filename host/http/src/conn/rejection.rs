//! Rewrites hyper's own HTTP/1 error responses.
//!
//! hyper rejects malformed or oversized headers with a bare status, which lacks a problem body and CORS
//! headers. `socket.rs` recognises these responses because no request is in flight. HTTP/2 errors stay
//! bare.

use crate::body::Body;
use crate::error::Problem;
use crate::response;
use bytes::Bytes;
use http::{Method, Response, StatusCode};

/// The error message for a status.
pub fn why(status: StatusCode) -> &'static str {
    match status {
        StatusCode::URI_TOO_LONG => "request target is too long",
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => "request headers are too large or too many",
        _ => "malformed request line or headers",
    }
}

/// The response to a request that hyper could not parse.
pub(crate) fn unreadable(status: StatusCode) -> Response<Bytes> {
    response::into_bytes(Problem::new(status, "head", why(status)).into_response(&Method::GET))
}

/// The replacement for hyper's response, or `None` if it is not an error.
pub(crate) fn in_words(bare: &[u8], refuse: fn(StatusCode) -> Response<Bytes>) -> Option<Bytes> {
    let head = std::str::from_utf8(bare.strip_suffix(b"\r\n\r\n")?).ok()?;
    let (first, lines) = head.split_once("\r\n")?;
    let status =
        first.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok().filter(StatusCode::is_client_error)?;

    let response = refuse(status);
    let mut whole = format!("{first}\r\ncontent-length: {}\r\n", response.body().len()).into_bytes();
    // Keep hyper's `Connection` and `Date` headers.
    for line in lines.split("\r\n").filter(|line| !line.starts_with("content-length:")) {
        whole.extend_from_slice(line.as_bytes());
        whole.extend_from_slice(b"\r\n");
    }
    Some(finish(whole, &response))
}

/// Encodes the response to a request that hyper does not get. The connection must be closed after it.
pub(crate) fn before_head(response: Response<Body>) -> Bytes {
    let response = response::into_bytes(response);
    let length = response.body().len();
    let start =
        format!("HTTP/1.1 {}\r\ncontent-length: {length}\r\nconnection: close\r\n", response.status());
    finish(start.into_bytes(), &response)
}

/// Adds the headers and the body of `response` to the first lines of a head.
fn finish(mut whole: Vec<u8>, response: &Response<Bytes>) -> Bytes {
    for (name, value) in response.headers() {
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
            whole.extend_from_slice(part);
        }
    }
    whole.extend_from_slice(b"\r\n");
    whole.extend_from_slice(response.body());
    whole.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refuse(status: StatusCode) -> Response<Bytes> {
        Response::builder().header("x", "y").body(status.as_str().to_owned().into()).unwrap()
    }

    #[test]
    fn only_empty_rejections_gain_a_body() {
        let bare = "HTTP/1.1 431 Request Header Fields Too Large\r\nconnection: close\r\ncontent-length: 0\r\ndate: now\r\n\r\n";
        let words = "HTTP/1.1 431 Request Header Fields Too Large\r\ncontent-length: 3\r\nconnection: close\r\ndate: now\r\nx: y\r\n\r\n431";
        assert_eq!(in_words(bare.as_bytes(), refuse).as_deref(), Some(words.as_bytes()));
        for other in
            ["HTTP/1.1 100 Continue\r\n\r\n", "HTTP/1.1 200 OK\r\na: b\r\n\r\n", "", "HTTP/1.1 4\r\n\r\n"]
        {
            assert_eq!(in_words(other.as_bytes(), refuse), None, "{other}");
        }
    }
}
