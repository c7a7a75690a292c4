//! SSRF protection: validates webhook URLs and addresses without network access.
//!
//! Anyone who can create a subscription can make this node send requests, so webhooks go only to public
//! addresses over HTTPS. The operator can allow loopback for tests and development. `webhook` rechecks the
//! exact address it connects to.

use headwater_node_outbound::is_local_host;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use url::{Host, Url};

/// A webhook URL that passed every check possible without DNS resolution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// Over TLS.
    pub tls: bool,
    /// A host name or IP literal, without brackets.
    pub host: String,
    /// The address, when the URL has one.
    pub ip: Option<IpAddr>,
    /// The port.
    pub port: u16,
    /// The value of the `Host` header.
    pub authority: String,
    /// Path and query.
    pub path: String,
}

/// Why a webhook URL is rejected. Shown to the subscription's creator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Forbidden {
    /// Not a URL.
    #[error("webhook.url is not a URL: {0}")]
    Malformed(String),
    /// Non-loopback URLs must use HTTPS.
    #[error("webhook.url must be https (http is only for loopback, if the operator allows it)")]
    NotHttps,
    /// The URL has credentials, which would leak into logs.
    #[error("webhook.url must not carry a user name or a password")]
    Credentials,
    /// Not an address of the public Internet.
    #[error("{0} is not a public address: webhooks to private, local or reserved networks are forbidden")]
    Private(String),
    /// A loopback address that the operator has not allowed.
    #[error("{0} is a loopback address, which requires --allow-loopback-webhooks")]
    Loopback(String),
}

impl Target {
    /// Parses and validates a URL. `loopback` allows loopback targets.
    pub(crate) fn parse(text: &str, loopback: bool) -> Result<Target, Forbidden> {
        let url = Url::parse(text).map_err(|e| Forbidden::Malformed(e.to_string()))?;
        let tls = match url.scheme() {
            "https" => true,
            "http" => false,
            _ => return Err(Forbidden::NotHttps),
        };
        if !url.username().is_empty() || url.password().is_some() {
            return Err(Forbidden::Credentials);
        }

        // The parser has already normalized IP forms such as `0x7f.1` and `2130706433`.
        let (host, ip) = match url.host() {
            Some(Host::Domain(name)) => (name.trim_end_matches('.').to_ascii_lowercase(), None),
            Some(Host::Ipv4(ip)) => (ip.to_string(), Some(IpAddr::V4(ip))),
            Some(Host::Ipv6(ip)) => (ip.to_string(), Some(IpAddr::V6(ip))),
            None => return Err(Forbidden::Malformed("missing host".to_owned())),
        };

        let is_local = is_local_host(&host);
        match ip {
            _ if is_local && !loopback => return Err(Forbidden::Loopback(host)),
            Some(ip) => check(ip, loopback)?,
            None => {}
        }
        if !tls && !is_local {
            return Err(Forbidden::NotHttps);
        }

        let port = url.port_or_known_default().unwrap_or(443);
        let given = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        let authority = format!("{}{given}", url.host_str().unwrap_or_default());
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        Ok(Target { tls, host, ip, port, authority, path: format!("{}{query}", url.path()) })
    }
}

/// Whether a webhook may be sent to this address.
pub(crate) fn check(ip: IpAddr, loopback: bool) -> Result<(), Forbidden> {
    match () {
        () if is_public(ip) || (loopback && is_loopback(ip)) => Ok(()),
        () if is_loopback(ip) => Err(Forbidden::Loopback(ip.to_string())),
        () => Err(Forbidden::Private(ip.to_string())),
    }
}

fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

/// Whether an address is public unicast.
fn is_public(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => is_public_v4(ip),
        IpAddr::V6(ip) => is_public_v6(ip),
    }
}

fn is_public_v4(ip: Ipv4Addr) -> bool {
    let special = match ip.octets() {
        // "This network", carrier-grade NAT, protocol assignments, the deprecated 6to4 relay, benchmarking.
        [0, ..] | [100, 64..=127, ..] | [192, 0, 0, _] | [192, 88, 99, _] | [198, 18 | 19, ..] => true,
        // Multicast, reserved, broadcast.
        [224..=255, ..] => true,
        _ => false,
    };
    !(special || ip.is_private() || ip.is_loopback() || ip.is_link_local() || ip.is_documentation())
}

fn is_public_v6(ip: Ipv6Addr) -> bool {
    match ip.segments() {
        // 6to4: check the embedded IPv4 address.
        [0x2002, a, b, ..] => is_public_v4(Ipv4Addr::from(u32::from(a) << 16 | u32::from(b))),
        // Tunnels, benchmarks and other special uses; documentation.
        [0x2001, 0..=0x1ff, ..] | [0x2001, 0xdb8, ..] | [0x3fff, 0..=0xfff, ..] => false,
        [first, ..] => first & 0xe000 == 0x2000,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_addresses_are_allowed() {
        for (ip, expected) in [
            ("93.184.215.14", true),
            ("1.1.1.1", true),
            ("172.32.0.1", true),
            ("2606:2800:21f:cb07:6820:80da:af6b:8b2c", true),
            ("::ffff:1.1.1.1", true),
            ("0.0.0.0", false),
            ("10.0.0.1", false),
            ("100.64.0.1", false),
            ("127.0.0.1", false),
            ("169.254.169.254", false),
            ("172.16.0.1", false),
            ("172.31.255.255", false),
            ("192.0.2.1", false),
            ("192.168.1.1", false),
            ("198.19.0.1", false),
            ("224.0.0.1", false),
            ("255.255.255.255", false),
            ("::", false),
            ("::1", false),
            ("::ffff:10.0.0.1", false),
            ("::ffff:169.254.169.254", false),
            ("64:ff9b::a00:1", false),
            ("fe80::1", false),
            ("fd00::1", false),
            ("ff02::1", false),
            ("2001:db8::1", false),
            ("2001::1", false),
            ("2002:a00:1::1", false),
            ("2002:101:101::1", true),
        ] {
            assert_eq!(check(ip.parse().unwrap(), false).is_ok(), expected, "{ip}");
        }

        assert!(check("127.9.9.9".parse().unwrap(), true).is_ok());
        assert!(check("::1".parse().unwrap(), true).is_ok());
        assert!(check("10.0.0.1".parse().unwrap(), true).is_err(), "the flag allows only loopback");
    }

    #[test]
    fn urls_are_checked_after_normalization() {
        for url in [
            "https://worker.example/hook",
            "https://worker.example:8443/hook?x=1",
            "https://1.1.1.1/",
            "https://[2606:4700::1111]/",
        ] {
            assert!(Target::parse(url, false).is_ok(), "{url}");
        }
        for url in [
            "http://worker.example/",
            "ftp://worker.example/",
            "https://10.0.0.1/",
            "https://0x0a.1/",
            "https://167772161/",
            "https://[::ffff:a00:1]/",
            "https://169.254.169.254/latest/meta-data",
            "https://user:word@worker.example/",
            "worker.example",
            "https://",
        ] {
            assert!(Target::parse(url, true).is_err(), "{url}");
        }
        for url in ["http://localhost:80/", "http://127.0.0.1:9/x", "https://a.localhost./", "http://[::1]/"]
        {
            assert!(matches!(Target::parse(url, false), Err(Forbidden::Loopback(_))), "{url}");
            assert!(Target::parse(url, true).is_ok(), "{url}");
        }
    }

    #[test]
    fn target_has_authority_and_path() {
        let target = Target::parse("https://Worker.Example:8443/hook?x=1#part", false).unwrap();
        assert_eq!(target.authority, "worker.example:8443");
        assert_eq!(target.path, "/hook?x=1");
        assert_eq!((target.port, target.tls), (8443, true));
        assert_eq!(Target::parse("http://127.0.0.1", true).unwrap().path, "/");
        assert_eq!(Target::parse("http://[::1]:5/", true).unwrap().authority, "[::1]:5");
    }
}
