//! Restricts which web pages may read responses. Pure.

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

/// Replaces the headers that admit any page.
pub fn restrict(allowed: &[String], request: &HeaderMap, response: &mut HeaderMap) {
    match request.get(header::ORIGIN).filter(|origin| allowed.iter().any(|allowed| *origin == allowed)) {
        Some(origin) => response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone()),
        None => response.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN),
    };
    response.append(header::VARY, HeaderValue::from_static("origin"));
    response.insert(crate::response::CROSS_ORIGIN_RESOURCE_POLICY, HeaderValue::from_static("same-origin"));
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
