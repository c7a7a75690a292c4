//! Recognises a client that receives bytes faster than it could decompress them. Pure.

use super::negotiate::refuses_identity;
use headwater_node_protocol::headers::is_proxied;
use http::HeaderMap;
use std::net::IpAddr;

/// Whether to ignore the `Accept-Encoding` of a request from `remote`, which is the other end of its connection.
pub(crate) fn is_better_uncompressed(remote: IpAddr, headers: &HeaderMap) -> bool {
    is_near(remote) && !is_browser_or_proxy(headers) && !refuses_identity(headers)
}

fn is_near(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_loopback() || address.is_private() || address.is_link_local(),
        IpAddr::V6(address) => {
            address.is_loopback() || address.is_unique_local() || address.is_unicast_link_local()
        }
    }
}

/// A near proxy may have a distant client. Not all proxies add a header, so browsers, which are seldom near, count
/// too. `Sec-Fetch-Mode` is no sign of one, because Node's `fetch` sends it.
fn is_browser_or_proxy(headers: &HeaderMap) -> bool {
    let signs = ["cdn-loop", "sec-fetch-site", "origin", "referer"];
    is_proxied(headers) || signs.into_iter().any(|name| headers.contains_key(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_protocol::headers::mark_https;
    use http::{HeaderValue, header};
    use std::net::Ipv4Addr;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn headers_of_node_fetch() -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip, deflate"));
        headers.insert("sec-fetch-mode", HeaderValue::from_static("cors"));
        headers
    }

    #[test]
    fn only_loopback_private_and_link_local_addresses_are_near() {
        let near =
            "127.0.0.2 10.1.2.3 172.31.0.1 192.168.0.1 169.254.0.1 ::1 fd00::1 fe80::1 ::ffff:10.0.0.1";
        let distant = "192.0.2.1 172.32.0.1 100.64.0.1 2001:db8::1 ::ffff:192.0.2.1";
        let headers = headers_of_node_fetch();

        for (addresses, expected) in [(near, true), (distant, false)] {
            for address in addresses.split(' ') {
                assert_eq!(is_better_uncompressed(address.parse().unwrap(), &headers), expected, "{address}");
            }
        }
    }

    #[test]
    fn browsers_and_proxies_get_compression() {
        let browsers = ["sec-fetch-site", "origin", "referer"];
        let proxies = ["forwarded", "via", "x-forwarded-for", "x-forwarded-proto", "x-real-ip", "cdn-loop"];

        for name in browsers.into_iter().chain(proxies) {
            let mut headers = headers_of_node_fetch();
            headers.insert(name, HeaderValue::from_static("a"));
            assert!(!is_better_uncompressed(LOOPBACK, &headers), "{name}");
        }
    }

    #[test]
    fn the_tls_of_the_node_is_no_sign_of_a_proxy() {
        let mut headers = headers_of_node_fetch();
        mark_https(&mut headers);
        assert!(is_better_uncompressed(LOOPBACK, &headers));
    }

    #[test]
    fn a_near_client_insists_by_refusing_identity() {
        let insisting = ["gzip, identity;q=0", "Identity; Q=0.0, zstd", "gzip, *;q=0"];
        let offering = ["gzip", "*", "gzip, identity;q=0.001", "gzip, identity, *;q=0"];

        for (values, expected) in [(&insisting[..], false), (&offering[..], true)] {
            for value in values {
                let mut headers = HeaderMap::new();
                headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static(value));
                assert_eq!(is_better_uncompressed(LOOPBACK, &headers), expected, "{value}");
            }
        }
    }
}
