//! Determines the client's address. Pure.

use headwater_node_protocol::headers::is_proxied;
use http::{HeaderMap, HeaderName};
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};

/// Carries the client's address between nodes. Ignored on the client listener.
pub(crate) const CLIENT: HeaderName = HeaderName::from_static("headwater-client");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The nearest hop that is not a trusted proxy, or `None` if a proxy reports an invalid address.
///
/// `Forwarded` is not a fallback: a proxy passes on the header that it does not set, so clients could forge it.
pub(crate) fn resolve(remote: IpAddr, headers: &HeaderMap, trusted: &[IpNet]) -> Option<IpAddr> {
    let mut client = remote.to_canonical();
    if is_trusted(client, trusted) {
        let lines = headers.get_all(FORWARDED_FOR).into_iter().rev();
        let hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        for hop in hops.map(<[u8]>::trim_ascii).filter(|hop| !hop.is_empty()) {
            client = parse(hop)?;
            if !is_trusted(client, trusted) {
                break;
            }
        }
    }
    Some(client)
}

/// Whether [`resolve`] returns the address of a proxy, because that is not trusted or does not name its client.
pub(crate) fn is_hidden(remote: IpAddr, headers: &HeaderMap, trusted: &[IpNet]) -> bool {
    is_proxied(headers)
        && !(is_trusted(remote.to_canonical(), trusted) && headers.contains_key(FORWARDED_FOR))
}

fn is_trusted(address: IpAddr, trusted: &[IpNet]) -> bool {
    trusted.iter().any(|network| network.contains(&address))
}

/// The client of a request that another node forwarded.
pub(crate) fn from_peer(headers: &HeaderMap) -> Option<IpAddr> {
    parse(headers.get(CLIENT)?.as_bytes())
}

/// Some proxies add a port or brackets.
fn parse(hop: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(hop).ok()?;
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse().or_else(|_| text.parse().map(|socket: SocketAddr| socket.ip()));
    address.ok().map(|address| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn a_client_is_hidden_by_a_proxy_that_is_not_trusted_or_does_not_name_it() {
        let trusted = ["10.0.0.0/8".parse().unwrap()];
        for (remote, name, expected) in [
            ("192.0.2.1", "accept", false),
            ("192.0.2.1", "forwarded", true),
            ("192.0.2.1", "x-forwarded-for", true),
            ("192.0.2.1", "x-forwarded-proto", true),
            ("10.0.0.1", "accept", false),
            ("10.0.0.1", "x-forwarded-for", false),
            ("10.0.0.1", "x-forwarded-host", true),
        ] {
            let mut headers =
                HeaderMap::from_iter([(HeaderName::from_static(name), HeaderValue::from_static("a"))]);
            headwater_node_protocol::headers::mark_https(&mut headers);
            assert_eq!(is_hidden(remote.parse().unwrap(), &headers, &trusted), expected, "{remote} {name}");
        }
    }

    #[test]
    fn only_trusted_proxies_can_name_the_client() {
        let trusted = ["10.0.0.0/8".parse().unwrap()];
        let cases: [(&str, &[&str], Option<&str>); 11] = [
            ("192.0.2.1", &["10.0.0.9"], Some("192.0.2.1")),
            ("10.0.0.1", &[], Some("10.0.0.1")),
            ("::ffff:10.0.0.1", &["::ffff:192.0.2.1"], Some("192.0.2.1")),
            ("10.0.0.1", &["10.0.0.9, 192.0.2.1,10.0.0.2,"], Some("192.0.2.1")),
            ("10.0.0.1", &["192.0.2.9", "192.0.2.1", "10.0.0.2"], Some("192.0.2.1")),
            ("10.0.0.1", &["10.0.0.3, 10.0.0.2"], Some("10.0.0.3")),
            ("10.0.0.1", &["förged, 192.0.2.1:5000"], Some("192.0.2.1")),
            ("10.0.0.1", &["[2001:db8::1]:5000"], Some("2001:db8::1")),
            ("10.0.0.1", &["[2001:db8::1]"], Some("2001:db8::1")),
            ("10.0.0.1", &["2001:db8::1"], Some("2001:db8::1")),
            ("10.0.0.1", &["192.0.2.9, unknown"], None),
        ];
        for (remote, lines, expected) in cases {
            let line = |line: &&str| (FORWARDED_FOR, HeaderValue::from_bytes(line.as_bytes()).unwrap());
            let client = resolve(remote.parse().unwrap(), &lines.iter().map(line).collect(), &trusted);
            assert_eq!(client, expected.map(|address| address.parse().unwrap()), "{remote} {lines:?}");
        }
    }
}
