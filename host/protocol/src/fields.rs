//! Header syntax that several headers share (RFC 9110, sections 5.6 and 11).

use http::{HeaderMap, HeaderName, header};

/// The non-empty elements of a comma-separated header, across all its lines.
pub fn list(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    headers.get_all(name).into_iter().flat_map(|line| split(line.as_bytes(), b','))
}

/// The value of a `name=value` parameter of a list element, without its quotes.
pub(crate) fn parameter<'a>(element: &'a [u8], name: &str) -> Option<&'a str> {
    let mut pairs = split(element, b';').filter_map(|pair| str::from_utf8(pair).ok()?.split_once('='));
    pairs.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim_matches('"'))
}

/// Splits at separators outside quoted strings. Trims the parts and drops empty ones.
pub(crate) fn split(value: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut quoted = false;
    let mut escaped = false;
    let parts = value.split(move |&byte| {
        quoted ^= byte == b'"' && !escaped;
        escaped = quoted && byte == b'\\' && !escaped;
        byte == separator && !quoted
    });
    parts.map(<[u8]>::trim_ascii).filter(|part| !part.is_empty())
}

/// The bearer token in `Authorization`.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) =
        str::from_utf8(headers.get(header::AUTHORIZATION)?.as_bytes()).ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim_ascii())
}
