//! Restricts which web pages may read responses.

use crate::settings::Settings;
use headwater_node_auth::local::is_local_host;
use headwater_node_protocol::forwarded::bare_host;
use http::{HeaderMap, HeaderValue, header};
use url::Url;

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

pub(crate) fn is_allowed(settings: &Settings, origin: &HeaderValue) -> bool {
    let Ok(origin) = origin.to_str() else { return false };
    settings.cors_origins.iter().flatten().any(|allowed| allowed == origin)
        || (settings.loopback_only && host_of(origin).is_some_and(is_local_host))
}

/// The host of an origin, or of a base URL without a path.
pub(crate) fn host_of(origin: &str) -> Option<&str> {
    origin.split_once("://").map(|(_, authority)| bare_host(authority))
}

/// The web pages that may read a response.
pub(crate) enum Pages {
    Any,
    /// Only some origins are allowed. This is the request's, if it is among them.
    Only(Option<HeaderValue>),
}

impl Pages {
    pub(crate) fn of(settings: &Settings, request: &HeaderMap, has_origin: bool) -> Pages {
        if settings.cors_origins.is_none() {
            return Pages::Any;
        }

        let origin = if has_origin { request.get(header::ORIGIN) } else { None };
        Pages::Only(origin.filter(|origin| is_allowed(settings, origin)).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
