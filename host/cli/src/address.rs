//! Interprets the stream names and URLs given on the command line.

use anyhow::{Result, ensure};
use std::net::SocketAddr;

/// Resolves a stream's name or URL to a node and a name. A URL overrides `default_node`.
pub(crate) fn locate_stream<'a>(text: &'a str, default_node: &'a str) -> Result<(&'a str, &'a str)> {
    let Some((node, name)) = split_url(text) else { return Ok((default_node, text)) };
    ensure!(!text.contains(['?', '#']), "`{text}` has a query or fragment: use flags such as --offset");
    ensure!(name.len() > 1, "`{text}` names no stream: add its path");
    Ok((node, name))
}

/// Parses a stream name for an admin command, which could otherwise act on another cluster than a URL names.
pub(crate) fn stream_path(text: &str) -> Result<String> {
    ensure!(
        split_url(text).is_none(),
        "this command uses the admin API: pass only the path, and --admin URL"
    );
    Ok(text.to_owned())
}

/// Splits a URL before its path, which is not normalized. Returns `None` for a plain name.
pub(crate) fn split_url(text: &str) -> Option<(&str, &str)> {
    let is_scheme = |text: &str| text.eq_ignore_ascii_case("http") || text.eq_ignore_ascii_case("https");
    let after_scheme = text.split_once("://").filter(|(scheme, _)| is_scheme(scheme)).map(|(_, rest)| rest);
    let path = after_scheme.unwrap_or(text).trim_start_matches(|c| c != '/');
    let node = &text[..text.len() - path.len()];
    // Other hosts need a scheme, because `user:42/events` is a plausible name.
    let is_address = node.replacen("localhost:", "127.0.0.1:", 1).parse::<SocketAddr>().is_ok();
    (after_scheme.is_some() || is_address).then_some((node, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_url_selects_its_node() {
        for (node, name) in [("http://n:1", "/x"), ("HTTPS://n", "/a/../b"), ("localhost:1", "/http://x")] {
            let url = format!("{node}{name}");
            assert_eq!(locate_stream(&url, "default").unwrap(), (node, name));
            assert!(stream_path(&url).is_err(), "{url}");
        }
        for name in ["x", "/http://n/x", "user:42/events", "/a?b"] {
            assert_eq!(locate_stream(name, "default").unwrap(), ("default", name));
        }
        for url in ["http://n:1", "http://n:1/", "http://n:1/x?offset=-1"] {
            assert!(locate_stream(url, "default").is_err(), "{url}");
        }
    }
}
