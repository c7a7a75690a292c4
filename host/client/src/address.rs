//! Node URLs and stream paths.

use crate::{Error, Result};
use percent_encoding::{AsciiSet, CONTROLS, PercentEncode, utf8_percent_encode};
use url::Url;

/// Excludes `%`, because stream names are given as they appear in URLs.
const PATH_ESCAPES: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`').add(b'#').add(b'?');

/// Escapes the characters that a path cannot contain.
pub fn escape_path(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, PATH_ESCAPES)
}

/// The path of a stream, with a leading slash.
pub fn stream_path(name: &str) -> String {
    format!("/{}", escape_path(name.strip_prefix('/').unwrap_or(name)))
}

/// Parses an `http` or `https` URL.
pub fn parse_url(text: &str) -> Result<Url> {
    let url = Url::parse(text).map_err(|error| Error::input(format!("`{text}` is not a URL: {error}")))?;
    if !matches!(url.scheme(), "http" | "https") {
        let expected = "expected http://HOST:PORT or https://HOST:PORT";
        return Err(Error::input(format!("unsupported URL `{text}`: {expected}")));
    }
    Ok(url)
}

/// The base URL of a node, without a trailing slash. The scheme defaults to `http`.
pub fn node_url(text: &str) -> Result<String> {
    // A URL parser would take `4437` for an IPv4 address.
    if text.parse::<u16>().is_ok() {
        return Err(Error::input(format!("`{text}` has no host: expected HOST:PORT")));
    }
    let url = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    parse_url(&url)?;
    if url.contains(['?', '#']) {
        return Err(Error::input(format!("invalid node URL `{text}`: it has a query or fragment")));
    }
    Ok(url.trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_of_a_node_is_optional() {
        for text in ["127.0.0.1:4437", "localhost:4437", "[::1]:4437", "node/prefix"] {
            assert_eq!(node_url(text).unwrap(), format!("http://{text}"));
        }
        assert_eq!(node_url("https://node/").unwrap(), "https://node");
        for text in ["", "4437", "ftp://node", "node:port", "http://node?a"] {
            assert!(node_url(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_name_cannot_reach_the_host_or_the_query() {
        for (name, path) in [("@host/a", "/@host/a"), ("//a", "//a"), ("/a?b#c ü", "/a%3Fb%23c%20%C3%BC")] {
            assert_eq!(stream_path(name), path);
        }
    }
}
