//! Keeps a node without `--auth` to its own machine. Its listener is on loopback, where a proxy or a web page can still
//! bring in others.

use super::refusal::record_outsider;
use crate::cors::{host_of, is_allowed};
use crate::error::Problem;
use crate::policy::PolicyInput;
use crate::request::present::Present;
use crate::settings::Settings;
use headwater_node_auth::local::{find_outsider, is_local_host};
use headwater_node_protocol::forwarded::{Party, bare_host};
use http::{Method, StatusCode, header, request};

const FOREIGN_ORIGIN: &str = "without --auth, this node accepts only pages from loopback origins. Start it with \
    --cors-origin ORIGIN to allow another, with --auth required for tokens, or with --auth none to serve anyone";
const FOREIGN_HOST: &str = "without --auth, this node accepts only loopback host names, such as localhost. Start it \
    with --cors-origin http://HOST to allow another, with --auth required for tokens, or with --auth none to serve \
    anyone";
const FOREIGN_PARTY: &str = "without --auth, this node serves only its own machine, and a proxy has named another \
    client or host. Start it with --auth required for tokens, or with --auth none if the proxy decides who gets in. \
    For a host name of this machine, add --cors-origin http://HOST";

/// Refuses a client's request that may come from another machine, or from the page of another site.
#[inline]
pub(crate) fn check(input: PolicyInput<'_>, present: Present) -> Result<(), Problem> {
    let settings = &input.shared.settings;
    let headers = &input.head.headers;
    let allows_any_page = settings.cors_origins.is_none();

    if present.forwarded
        && let Some(party) = find_outsider(headers, |host| is_listed(settings, host), allows_any_page)
    {
        return refuse(input, FOREIGN_PARTY, Some(party));
    }
    if allows_any_page {
        return Ok(());
    }

    // A page reveals itself by `Origin` or, after DNS rebinding, by `Host`.
    if !has_allowed_host(settings, input.head) {
        return refuse(input, FOREIGN_HOST, None);
    }
    if present.origin && !headers.get_all(header::ORIGIN).iter().all(|origin| is_allowed(settings, origin)) {
        return refuse(input, FOREIGN_ORIGIN, None);
    }
    Ok(())
}

/// Only the log has the party, which may be the address of an inner proxy.
#[cold]
fn refuse(input: PolicyInput<'_>, detail: &'static str, party: Option<Party<'_>>) -> Result<(), Problem> {
    let cause = party.map_or_else(|| detail.to_owned(), |party| format!("{detail} ({party})"));
    record_outsider(input, cause);

    // The protocol's conformance suite sends a foreign preflight. Its response allows no page.
    if input.head.method == Method::OPTIONS {
        return Ok(());
    }
    Err(Problem::new(StatusCode::FORBIDDEN, "foreign-origin", detail))
}

fn has_allowed_host(settings: &Settings, head: &request::Parts) -> bool {
    let authority = match (head.uri.authority(), head.headers.get(header::HOST)) {
        (Some(authority), _) => authority.as_str(),
        (None, Some(host)) if is_usual_host(host.as_bytes()) => return true,
        (None, Some(host)) => host.to_str().unwrap_or_default(),
        // Browsers always send one.
        (None, None) => return true,
    };

    let host = bare_host(authority);
    is_local_host(host) || is_listed(settings, host)
}

/// Recognizes what local clients send. Parsing it would add 3 % to the instructions of an append.
fn is_usual_host(host: &[u8]) -> bool {
    let port = host.strip_prefix(b"127.0.0.1:").or_else(|| host.strip_prefix(b"localhost:"));
    port.is_some_and(|port| port.iter().all(u8::is_ascii_digit))
}

/// Whether the operator has named this host, as that of an origin or of the node itself.
fn is_listed(settings: &Settings, host: &str) -> bool {
    let urls = settings.cors_origins.iter().flatten().chain(&settings.advertised);
    urls.filter_map(|url| host_of(url)).any(|listed| listed.eq_ignore_ascii_case(host))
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
}
