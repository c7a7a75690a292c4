//! Reconstructs the origin that a client used from the headers of the proxies in between.
//!
//! A client can set these headers, like `Host`. Use the result only for URLs that go back to that client or its
//! workers, never for access control.

use crate::fields::{list, parameter};
use crate::headers::names::FORWARDED_PROTO;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, header, request};

const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");

/// Records that a request arrived over TLS, unless a proxy reports the client's scheme. As a header, this also
/// reaches the node that the request is forwarded to.
pub fn mark_https(headers: &mut HeaderMap) {
    if reported_scheme(headers).is_none() {
        let mut scheme = const { HeaderValue::from_static("https") };
        // This tells it from a proxy's header.
        scheme.set_sensitive(true);
        headers.insert(FORWARDED_PROTO, scheme);
    }
}

/// Whether a request has a header that a proxy adds.
pub fn is_proxied(headers: &HeaderMap) -> bool {
    headers.iter().any(|(name, value)| match name.as_str() {
        "forwarded" | "via" | "x-real-ip" => true,
        "x-forwarded-proto" => !value.is_sensitive(),
        name => name.starts_with("x-forwarded-"),
    })
}

fn reported_scheme(headers: &HeaderMap) -> Option<&str> {
    let proto = list(headers, FORWARDED_PROTO).next().and_then(|proto| str::from_utf8(proto).ok());
    proto.or_else(|| parameter(list(headers, header::FORWARDED).next()?, "proto"))
}

/// The base URL at which the client reached the cluster, possibly through proxies.
pub fn origin(head: &request::Parts) -> Option<String> {
    // Each proxy appends to a list, so the first element describes the client's request.
    let first = |name| str::from_utf8(list(&head.headers, name).next()?).ok();
    let forwarded = |name| parameter(list(&head.headers, header::FORWARDED).next()?, name);
    let proto = reported_scheme(&head.headers);
    let scheme =
        if proto.is_some_and(|proto| proto.eq_ignore_ascii_case("https")) { "https" } else { "http" };
    let hosts = [
        first(FORWARDED_HOST),
        forwarded("host"),
        head.uri.authority().map(Authority::as_str),
        first(header::HOST),
    ];
    let host: Authority = hosts.into_iter().flatten().find_map(|host| host.parse().ok())?;
    // Both defaults are ignored: a proxy behind a TLS terminator reports port 80 for `https`.
    let port = first(FORWARDED_PORT).and_then(|port| port.parse::<u16>().ok());
    Some(match port.filter(|port| host.port().is_none() && ![0, 80, 443].contains(port)) {
        Some(port) => format!("{scheme}://{}:{port}", host.host()),
        None => format!("{scheme}://{host}"),
    })
}
