//! The URLs FROM and TO.

use crate::address::split_url;
use crate::paths;
use anyhow::{Context, Result, ensure};
use headwater_client::internal::{node_url, parse_url};
use headwater_node_metadata::{canonical_name, has_dot_segment};

/// A stream, or a prefix of streams, on a server.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    pub server: String,
    /// As given, because other servers than Headwater may tell equivalent spellings apart.
    pub path: String,
    /// The same for the usual spellings of one server.
    address: (String, Option<u16>),
}

impl Location {
    pub(crate) fn parse(text: &str) -> Result<Location> {
        let (server, path) = split_url(text).context("expected a URL, such as http://HOST:PORT/PATH")?;
        ensure!(!text.contains(['?', '#']), "it must not have a query or fragment");
        ensure!(!server.contains('@'), "pass a token with --from-token-file or --to-token-file instead");
        let server = node_url(server)?;
        let path = paths::stream(path);
        ensure!(!has_dot_segment(&path), "it must not contain `.` or `..` segments");
        let url = parse_url(&server)?;
        let host = match url.host_str().unwrap_or_default() {
            "127.0.0.1" | "[::1]" => "localhost",
            host => host,
        };
        Ok(Location { server, path, address: (host.to_owned(), url.port_or_known_default()) })
    }

    pub(crate) fn is_prefix(&self) -> bool {
        self.path.ends_with('/')
    }

    /// Whether `other` is this stream, or lies within this prefix.
    pub(crate) fn contains(&self, other: &Location) -> bool {
        let outer = canonical_name(&self.path);
        let inner = canonical_name(&other.path);
        self.address == other.address && (inner == outer || (self.is_prefix() && inner.starts_with(&*outer)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_place_are_recognized() {
        for (outer, inner, expected) in [
            ("http://a/x", "HTTP://A:80/%78", true),
            ("localhost:1/x", "http://127.0.0.1:1/x", true),
            ("http://a", "http://a/x/", true),
            ("http://a/x", "http://a/xy", false),
            ("http://a/x/y/", "http://a/x/", false),
            ("http://a:1/x", "http://a:2/x", false),
        ] {
            let contains = Location::parse(outer).unwrap().contains(&Location::parse(inner).unwrap());
            assert_eq!(contains, expected, "{outer} {inner}");
        }
    }

    #[test]
    fn only_plain_urls_are_accepted() {
        for text in
            ["", "/x", "s3://a/x", "http:///x", "http://a/x?live=sse", "http://u:p@a/x", "http://a/../x"]
        {
            assert!(Location::parse(text).is_err(), "{text}");
        }
    }
}
