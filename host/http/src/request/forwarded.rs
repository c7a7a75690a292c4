//! The headers with which a request goes to another node. Pure.

use headwater_node_protocol::fields;
use http::{HeaderName, HeaderValue, header, request};

/// Carries the client's address between nodes. Ignored on the client listener.
pub(crate) const CLIENT: HeaderName = HeaderName::from_static("headwater-client");

/// HTTP/2 carries the host in the URI.
pub(crate) fn requested_host(head: &request::Parts) -> Option<HeaderValue> {
    let requested = head.uri.authority().and_then(|requested| HeaderValue::try_from(requested.as_str()).ok());
    requested.or_else(|| head.headers.get(header::HOST).cloned())
}

/// The client's headers, without those that concern only its connection.
pub(crate) fn passed_on(head: &request::Parts) -> impl Iterator<Item = (&HeaderName, &HeaderValue)> {
    let names_others = head.headers.contains_key(header::CONNECTION);
    head.headers.iter().filter(move |(name, _)| match name.as_str() {
        "connection" | "keep-alive" | "proxy-connection" | "te" | "trailer" | "transfer-encoding"
        | "upgrade" | "expect" => false,
        name => {
            let mut named = names_others.then(|| fields::list(&head.headers, header::CONNECTION));
            !named.iter_mut().flatten().any(|named| named.eq_ignore_ascii_case(name.as_bytes()))
        }
    })
}
