//! Decides which redirects are followed, and which of them get the token.

use crate::address::parse_url;
use crate::protocol::OWNER;
use crate::{Error, Result};
use http::HeaderMap;
use std::net::IpAddr;
use url::Url;

/// Rejects a redirect that would resend an encrypted request in plain text.
pub fn check_redirect(from: &str, to: &str) -> Result<()> {
    let target = parse_url(to).map_err(|error| Error::response(format!("invalid redirect: {error}")))?;
    if (parse_url(from)?.scheme(), target.scheme()) == ("https", "http") {
        return Err(Error::response(format!(
            "refusing a redirect from HTTPS to {to}; start the nodes with an https:// --advertise URL or with \
             --routing forward"
        )));
    }
    Ok(())
}

/// Rejects a redirect, with these response headers, whose target must not get the token.
///
/// A node has the token already and names only other nodes, so its choice is trusted. A proxy's redirect, to a
/// login page for example, is not. The token never moves to a connection that is easier to read.
pub fn check_token_redirect(from: &str, to: &str, headers: &HeaderMap) -> Result<()> {
    check_redirect(from, to)?;
    let source = parse_url(from)?;
    let target = parse_url(to)?;
    let reason = if source.origin() == target.origin() {
        return Ok(());
    } else if !headers.contains_key(OWNER) {
        "the redirect is not from a Headwater node"
    } else if is_loopback(&source) && !is_loopback(&target) && target.scheme() == "http" {
        "it would leave this machine unencrypted"
    } else {
        return Ok(());
    };
    Err(Error::response(format!(
        "refusing to send the token to {to}: {reason}; if you trust that server, connect to it directly"
    )))
}

/// Whether a URL names this machine.
pub fn is_loopback(url: &Url) -> bool {
    url.host_str().is_some_and(is_local_host)
}

/// Whether a host without a port names this machine: a loopback address, `localhost`, or a name below that (RFC 6761).
pub fn is_local_host(host: &str) -> bool {
    if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        return address.to_canonical().is_loopback();
    }

    let name = host.strip_suffix('.').unwrap_or(host);
    name.rsplit('.').next().is_some_and(|label| label.eq_ignore_ascii_case("localhost"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_hosts_are_loopback_addresses_and_the_names_of_localhost() {
        for host in
            ["localhost", "LocalHost.", "a.b.localhost", "127.8.0.1", "::1", "[::1]", "[::ffff:7f00:1]"]
        {
            assert!(is_local_host(host), "{host}");
        }
        for host in
            ["", "mylocalhost", "localhost.example", "127.0.0.1.example", "0.0.0.0", "10.0.0.1", "[::]"]
        {
            assert!(!is_local_host(host), "{host}");
        }
    }

    #[test]
    fn redirects_never_weaken_a_request() {
        let node = HeaderMap::from_iter([(OWNER, 2.into())]);
        // Whether it is followed at all, with a token if it is from a node, and with a token otherwise.
        for (from, to, expected) in [
            ("http://a/x", "http://a:80/y", [true, true, true]),
            ("http://a/x", "http://b/x", [true, true, false]),
            ("http://a/x", "https://b/x", [true, true, false]),
            ("https://a/x", "https://a:1/x", [true, true, false]),
            ("https://a/x", "https://a@b/x", [true, true, false]),
            ("http://localhost:1/x", "http://[::1]:2/x", [true, true, false]),
            ("http://localhost:1/x", "http://b.localhost:2/x", [true, true, false]),
            ("http://127.0.0.1/x", "https://b/x", [true, true, false]),
            ("http://127.0.0.1/x", "http://b/x", [true, false, false]),
            ("https://a/x", "http://a/x", [false; 3]),
            ("HTTPS://a/x", "HTTP://b/x", [false; 3]),
            ("http://a/x", "ftp://b/x", [false; 3]),
        ] {
            let with_token = |headers| check_token_redirect(from, to, headers).is_ok();
            let allowed =
                [check_redirect(from, to).is_ok(), with_token(&node), with_token(&HeaderMap::new())];
            assert_eq!(allowed, expected, "{from} -> {to}");
        }
    }
}
