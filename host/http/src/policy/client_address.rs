//! Determines the client's address. Pure.

use crate::request::forwarded::CLIENT;
use headwater_node_protocol::forwarded::{Role, parse_address, parties};
use http::{HeaderMap, HeaderName};
use ipnet::IpNet;
use std::net::IpAddr;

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
            client = parse_address(hop)?;
            if !is_trusted(client, trusted) {
                break;
            }
        }
    }
    Some(client)
}

/// Where a request that came through a proxy may be from, besides the result of [`resolve`]. `None` stands for a
/// client that the nearest proxy hides, because that is not trusted or sends no `X-Forwarded-For`.
pub(crate) fn alternatives(
    remote: IpAddr,
    headers: &HeaderMap,
    trusted: &[IpNet],
) -> impl Iterator<Item = Option<IpAddr>> {
    let is_hidden = !(is_trusted(remote.to_canonical(), trusted) && headers.contains_key(FORWARDED_FOR));
    let unknown = if is_hidden { Some(None) } else { None };
    let resolved = resolve(remote, headers, trusted);

    // Even a trusted proxy may be behind one that is not.
    let named =
        parties(headers).filter(|party| party.role == Role::Client).filter_map(|party| party.address());
    let others = named
        .filter(move |address| Some(*address) != resolved && (is_hidden || !is_trusted(*address, trusted)));
    unknown.into_iter().chain(others.map(Some))
}

fn is_trusted(address: IpAddr, trusted: &[IpNet]) -> bool {
    trusted.iter().any(|network| network.contains(&address))
}

/// The client of a request that another node forwarded.
pub(crate) fn from_peer(headers: &HeaderMap) -> Option<IpAddr> {
    parse_address(headers.get(CLIENT)?.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_protocol::headers::{is_proxied, mark_https};
    use http::HeaderValue;

    #[test]
    fn a_node_does_not_take_its_own_header_for_that_of_a_proxy() {
        for (name, expected) in [
            ("accept", false),
            ("forwarded", true),
            ("via", true),
            ("x-forwarded-for", true),
            ("x-forwarded-proto", true),
            ("x-real-ip", true),
        ] {
            let mut headers =
                HeaderMap::from_iter([(HeaderName::from_static(name), HeaderValue::from_static("a"))]);
            mark_https(&mut headers);
            assert_eq!(is_proxied(&headers), expected, "{name}");
        }
    }

    #[test]
    fn every_client_that_a_proxy_names_or_hides_is_an_alternative() {
        let trusted = ["10.0.0.0/8".parse().unwrap()];
        let cases: [(&str, &str, &str, &[&str]); 7] = [
            (
                "192.0.2.1",
                "x-forwarded-for",
                "192.0.2.2, unknown, 10.0.0.2",
                &["hidden", "192.0.2.2", "10.0.0.2"],
            ),
            ("192.0.2.1", "forwarded", "for=\"[::ffff:192.0.2.2]:1\";by=192.0.2.3", &["hidden", "192.0.2.2"]),
            ("10.0.0.1", "x-real-ip", "192.0.2.2", &["hidden", "192.0.2.2"]),
            ("10.0.0.1", "x-forwarded-host", "192.0.2.2", &["hidden"]),
            ("10.0.0.1", "x-forwarded-for", "192.0.2.2, 10.0.0.2", &[]),
            ("10.0.0.1", "x-forwarded-for", "192.0.2.2, 192.0.2.2", &[]),
            ("10.0.0.1", "x-forwarded-for", "192.0.2.2, 192.0.2.3", &["192.0.2.2"]),
        ];
        for (remote, name, line, expected) in cases {
            let headers =
                HeaderMap::from_iter([(HeaderName::from_static(name), HeaderValue::from_static(line))]);
            let found = Vec::from_iter(alternatives(remote.parse().unwrap(), &headers, &trusted));
            let expected = Vec::from_iter(expected.iter().map(|address| address.parse::<IpAddr>().ok()));
            assert_eq!(found, expected, "{remote} {name}: {line}");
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
