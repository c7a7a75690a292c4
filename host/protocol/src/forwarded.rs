//! The clients and hosts that proxies name in a request.
//!
//! A client can add names, but cannot remove those that its proxy sets. So they can justify a refusal, and never an
//! admission.

use http::HeaderMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// How much of a name is shown in a message.
const MAX_SHOWN_BYTES: usize = 64;

/// What a proxy has named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Its client, which may be another proxy.
    Client,
    /// The host that the client asked for.
    Host,
    /// Its own machine.
    Proxy,
}

/// One name in a proxy's header.
#[derive(Clone, Copy, Debug)]
pub struct Party<'a> {
    /// The header, in lower case.
    pub header: &'a str,
    /// What the name stands for.
    pub role: Role,
    text: &'a [u8],
}

impl<'a> Party<'a> {
    /// The name or address, without a port or brackets. It is empty if it is not UTF-8.
    pub fn host(&self) -> &'a str {
        bare_host(str::from_utf8(self.text).unwrap_or_default())
    }

    /// The address. There is none for a host name, `unknown` or an obfuscated identifier.
    pub fn address(&self) -> Option<IpAddr> {
        parse_address(self.text)
    }

    /// Whether it is how nginx names a client on a Unix socket.
    pub fn is_unix_socket(&self) -> bool {
        self.role == Role::Client && self.text == b"unix:"
    }
}

/// Shows a short line of printable ASCII.
impl fmt::Display for Party<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = &self.text[..self.text.len().min(MAX_SHOWN_BYTES)];
        write!(f, "{}: {}", self.header, shown.escape_ascii())
    }
}

/// Every name in every line of these headers.
pub fn parties(headers: &HeaderMap) -> impl Iterator<Item = Party<'_>> {
    let lines =
        headers.iter().filter_map(|(name, line)| Some((name.as_str(), role_of(name.as_str())?, line)));
    lines.flat_map(|(header, role, line)| {
        // Quotes protect no separator, or a client could open one to hide what its proxy appends.
        let parts = line.as_bytes().split(|byte| matches!(byte, b',' | b';'));
        parts.filter_map(move |part| parse_party(header, role, part))
    })
}

fn role_of(header: &str) -> Option<Role> {
    match header {
        "forwarded" | "x-forwarded-for" | "x-real-ip" => Some(Role::Client),
        "x-forwarded-host" => Some(Role::Host),
        "x-forwarded-server" => Some(Role::Proxy),
        _ => None,
    }
}

/// Parses a plain name, which has the role of its header, or a parameter of `Forwarded` (RFC 7239).
fn parse_party<'a>(header: &'a str, role: Role, part: &'a [u8]) -> Option<Party<'a>> {
    let (role, value) = match part.iter().position(|byte| *byte == b'=') {
        Some(equals) if header == "forwarded" => (role_of_parameter(&part[..equals])?, &part[equals + 1..]),
        _ => (role, part),
    };

    let text = match value.trim_ascii() {
        [b'"', unquoted @ .., b'"'] => unquoted,
        text => text,
    };
    if text.is_empty() {
        return None;
    }
    Some(Party { header, role, text })
}

fn role_of_parameter(name: &[u8]) -> Option<Role> {
    let roles = [("for", Role::Client), ("host", Role::Host), ("by", Role::Proxy)];
    let found = roles.into_iter().find(|(known, _)| name.trim_ascii().eq_ignore_ascii_case(known.as_bytes()));
    found.map(|(_, role)| role)
}

/// Parses an address that may have a port or brackets. An IPv4-mapped one becomes IPv4.
pub fn parse_address(text: &[u8]) -> Option<IpAddr> {
    let address: IpAddr = bare_host(str::from_utf8(text).ok()?).parse().ok()?;
    Some(address.to_canonical())
}

/// Removes the port and the brackets of `HOST[:PORT]`. An IPv6 address without a port needs no brackets.
pub fn bare_host(text: &str) -> &str {
    let host = match text.rsplit_once(':') {
        Some((host, port)) if is_port(port) && text.parse::<Ipv6Addr>().is_err() => host,
        _ => text,
    };
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

/// `Forwarded` may have an obfuscated port.
fn is_port(text: &str) -> bool {
    match text.strip_prefix('_') {
        Some(name) => name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)),
        None => text.bytes().all(|byte| byte.is_ascii_digit()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderName, HeaderValue};

    fn header(name: &'static str, line: &[u8]) -> HeaderMap {
        HeaderMap::from_iter([(HeaderName::from_static(name), HeaderValue::from_bytes(line).unwrap())])
    }

    #[test]
    fn every_name_of_a_line_is_found() {
        use Role::*;
        let cases: [(&str, &str, &[_]); 9] = [
            ("x-forwarded-for", "192.0.2.1:80 , ,[::1]:2", &[(Client, "192.0.2.1"), (Client, "::1")]),
            ("x-forwarded-for", "\", 192.0.2.1", &[(Client, "\""), (Client, "192.0.2.1")]),
            ("x-real-ip", "2001:db8::1", &[(Client, "2001:db8::1")]),
            ("x-forwarded-host", "a.example:1,localhost", &[(Host, "a.example"), (Host, "localhost")]),
            ("x-forwarded-host", "localhost:1@a.example", &[(Host, "localhost:1@a.example")]),
            ("x-forwarded-proto", "https", &[]),
            (
                "forwarded",
                "For=\"[::1]:_p\";proto=http; HOST=a;by=_b",
                &[(Client, "::1"), (Host, "a"), (Proxy, "_b")],
            ),
            ("forwarded", "for=unknown;for=_a,for=", &[(Client, "unknown"), (Client, "_a")]),
            ("forwarded", "note=\", for=192.0.2.1", &[(Client, "192.0.2.1")]),
        ];
        for (name, line, expected) in cases {
            let headers = header(name, line.as_bytes());
            let found = Vec::from_iter(parties(&headers).map(|party| (party.role, party.host())));
            assert_eq!(found, expected, "{name}: {line}");
        }
    }

    #[test]
    fn a_name_is_shown_short_and_printable() {
        let headers = header("x-real-ip", &[b"a\t\xc2\x9b", &[b'b'; 100][..]].concat());
        let shown = parties(&headers).next().unwrap().to_string();
        assert_eq!(shown, format!("x-real-ip: a\\t\\xc2\\x9b{}", "b".repeat(MAX_SHOWN_BYTES - 4)));
    }
}
