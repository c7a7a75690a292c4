//! A request to the stream API, independent of the node that it is sent to.

use crate::{Error, Result};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// The characters that have a meaning in a query.
const QUERY_ESCAPES: &AsciiSet = &CONTROLS.add(b'&').add(b'=').add(b'+').add(b'%').add(b'#');

pub struct Request<'a> {
    pub method: Method,
    pub path: &'a str,
    /// Empty, or starts with `?`.
    pub query: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// Whether repeating the request has no further effect.
    pub idempotent: bool,
    /// Whether it belongs to a tail or a producer, which outlast long outages.
    pub unattended: bool,
    /// Whether the caller repeats it anyway, so that a failure is neither retried nor reported.
    pub periodic: bool,
    /// Whether the server may hold it until there is data.
    pub live: bool,
    /// Whether it follows a long-poll that got no response, and so tests the same node.
    pub is_check: bool,
    /// Whether the caller reads the stream data in the response by itself.
    pub defers_body: bool,
}

impl<'a> Request<'a> {
    pub fn new(method: Method, path: &'a str) -> Request<'a> {
        Request {
            // A delete that timed out may have taken effect, and its retry could remove a successor.
            idempotent: matches!(method, Method::GET | Method::HEAD | Method::PUT),
            method,
            path,
            query: String::new(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            unattended: false,
            periodic: false,
            live: false,
            is_check: false,
            defers_body: false,
        }
    }

    pub fn header(&mut self, name: HeaderName, value: &str) -> Result<()> {
        let value = HeaderValue::from_bytes(value.as_bytes())
            .map_err(|_| Error::input(format!("invalid {name} header `{}`", value.escape_debug())))?;
        self.headers.insert(name, value);
        Ok(())
    }

    pub fn parameter(&mut self, name: &str, value: &str) {
        let separator = if self.query.is_empty() { '?' } else { '&' };
        self.query += &format!("{separator}{name}={}", utf8_percent_encode(value, QUERY_ESCAPES));
    }
}
