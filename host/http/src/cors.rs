//! Restricts which web pages may read responses, and which may send requests to a node that is local only.

use crate::error::Problem;
use crate::request::present::Present;
use crate::settings::Settings;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header, request};
use std::net::IpAddr;
use std::sync::Once;
use url::Url;

const FOREIGN_ORIGIN: &str = "without --auth, this node accepts only pages from loopback origins. Start it with \
    --cors-origin ORIGIN to allow another, with --auth required for tokens, or with --auth none to serve anyone";
const FOREIGN_HOST: &str = "without --auth, this node accepts only loopback host names, such as localhost. Start it \
    with --cors-origin http://HOST to allow another, with --auth required for tokens, or with --auth none to serve \
    anyone";

/// Parses an origin into the form that browsers send, or `*`.
pub fn parse_origin(text: &str) -> Result<String, String> {
    if text == "*" {
        return Ok(text.to_owned());
    }
    let is_origin = |url: &Url| {
        url.has_host()
            && !url.authority().contains(['*', '@'])
            && matches!(&url[url::Position::BeforePath..], "" | "/")
    };
    let url = Url::parse(text).ok().filter(is_origin);
    let origin = url.map(|url| format!("{}://{}", url.scheme(), url.authority()));
    origin.ok_or_else(|| {
        "expected `*` or an origin without a path or wildcard, such as https://app.example".into()
    })
}

/// Keeps the pages of other sites from a cluster on loopback. They reveal themselves by `Origin` or, after DNS
/// rebinding, by `Host`.
pub(crate) fn check_loopback(
    settings: &Settings,
    head: &request::Parts,
    present: Present,
) -> Result<(), Problem> {
    if !settings.loopback_only {
        return Ok(());
    }

    let origins = || head.headers.get_all(header::ORIGIN).iter();
    let detail = if !has_allowed_host(settings, head) {
        FOREIGN_HOST
    } else if present.origin && !origins().all(|origin| is_allowed(settings, origin)) {
        FOREIGN_ORIGIN
    } else {
        return Ok(());
    };
    // A browser does not show the response to the page.
    static WARNING: Once = Once::new();
    WARNING.call_once(|| tracing::warn!("refused a request: {detail}"));
    // The protocol's conformance suite sends a foreign preflight. Its response allows no page.
    if head.method == Method::OPTIONS {
        return Ok(());
    }
    Err(Problem::new(StatusCode::FORBIDDEN, "foreign-origin", detail))
}

fn has_allowed_host(settings: &Settings, head: &request::Parts) -> bool {
    let authority = match (head.uri.authority(), head.headers.get(header::HOST)) {
        (Some(authority), _) => Some(authority.clone()),
        (None, Some(host)) if is_usual_host(host.as_bytes()) => return true,
        (None, Some(host)) => Authority::try_from(host.as_bytes()).ok(),
        // Browsers always send one.
        (None, None) => return true,
    };
    let Some(authority) = authority else { return false };
    let mut allowed = settings.cors_origins.iter().flatten().filter_map(|origin| host_of(origin));
    is_loopback(authority.host()) || allowed.any(|host| host.eq_ignore_ascii_case(authority.host()))
}

/// Recognizes what local clients send. Parsing it would add 3 % to the instructions of an append.
fn is_usual_host(host: &[u8]) -> bool {
    let port = host.strip_prefix(b"127.0.0.1:").or_else(|| host.strip_prefix(b"localhost:"));
    port.is_some_and(|port| port.iter().all(u8::is_ascii_digit))
}

fn is_allowed(settings: &Settings, origin: &HeaderValue) -> bool {
    let Ok(origin) = origin.to_str() else { return false };
    settings.cors_origins.iter().flatten().any(|allowed| allowed == origin)
        || (settings.loopback_only && host_of(origin).is_some_and(|host| is_loopback(&host)))
}

fn host_of(origin: &str) -> Option<String> {
    Url::parse(origin).ok()?.host_str().map(str::to_owned)
}

fn is_loopback(host: &str) -> bool {
    if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        return address.to_canonical().is_loopback();
    }
    // RFC 6761 reserves the subdomains too.
    let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    name == "localhost" || name.ends_with(".localhost")
}

/// The web pages that may read a response.
pub(crate) enum Pages {
    Any,
    /// Only some origins are allowed. This is the request's, if it is among them.
    Only(Option<HeaderValue>),
}

impl Pages {
    pub(crate) fn of(settings: &Settings, request: &HeaderMap, present: Present) -> Pages {
        if settings.cors_origins.is_none() {
            return Pages::Any;
        }

        let origin = present.origin.then(|| request.get(header::ORIGIN)).flatten();
        Pages::Only(origin.filter(|origin| is_allowed(settings, origin)).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_usual_host_has_only_a_port_after_the_name() {
        assert!(is_usual_host(b"127.0.0.1:4437") && is_usual_host(b"localhost:4437"));
        for host in ["localhost:1@evil.example", "127.0.0.1.evil.example:80", "localhost.evil.example"] {
            assert!(!is_usual_host(host.as_bytes()), "{host}");
        }
    }

    #[test]
    fn origins_are_normalized() {
        for (text, origin) in [
            ("HTTPS://App.Example:443/", "https://app.example"),
            ("http://[::1]:3000", "http://[::1]:3000"),
            ("capacitor://localhost", "capacitor://localhost"),
        ] {
            assert_eq!(parse_origin(text).unwrap(), origin);
        }
        for text in
            ["", "null", "app.example", "localhost:3000", "https://*.example", "https://a/b", "https://u@a"]
        {
            assert!(parse_origin(text).is_err(), "{text}");
        }
    }
}
