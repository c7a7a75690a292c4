//! A listener without credentials serves only its own machine. A proxy there connects from loopback for anyone, so its
//! headers are all that reveals an outsider.

use headwater_node_protocol::forwarded::{Party, Role, parties};
use http::HeaderMap;

pub use headwater_node_outbound::is_local_host;

/// The first client or host that a proxy names and that is neither local nor listed. A client that the proxy hides
/// behind `unknown` or an obfuscated identifier is not local.
pub fn find_outsider(
    headers: &HeaderMap,
    is_listed: impl Fn(&str) -> bool,
    allows_any_host: bool,
) -> Option<Party<'_>> {
    let names_client = parties(headers).any(|party| party.role == Role::Client);
    let is_relevant = |party: &Party<'_>| match party.role {
        Role::Client => true,
        Role::Host => !(allows_any_host && names_client),
        // Traefik and Apache send their machine's name for a local client too.
        Role::Proxy => !names_client,
    };
    let is_inside =
        |party: &Party<'_>| is_local_host(party.host()) || party.is_unix_socket() || is_listed(party.host());

    parties(headers).find(|party| is_relevant(party) && !is_inside(party))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderName, HeaderValue};

    fn is_outside(lines: &str, allows_any_host: bool) -> bool {
        let mut headers = HeaderMap::new();
        for (name, value) in lines.lines().map(|line| line.split_once(": ").unwrap()) {
            let value = HeaderValue::from_bytes(value.as_bytes()).unwrap();
            headers.append(name.parse::<HeaderName>().unwrap(), value);
        }
        find_outsider(&headers, |host| host == "listed.example", allows_any_host).is_some()
    }

    #[test]
    fn an_outsider_is_found_in_any_spelling() {
        for lines in [
            "x-forwarded-for: 10.0.0.1",
            "x-forwarded-for: 127.0.0.1, 192.0.2.1:5000",
            "x-forwarded-for: 192.0.2.1, 127.0.0.1",
            "x-forwarded-for: 127.0.0.1\nx-forwarded-for: [2001:db8::1]:1",
            "x-forwarded-for: ::ffff:192.0.2.1",
            "x-forwarded-for: unknown",
            "x-forwarded-for: förged",
            "x-forwarded-for: 127.0.0.1 192.0.2.1",
            "x-forwarded-for: 127.0.0.1\nx-real-ip: 192.0.2.1",
            "x-forwarded-host: localhost, streams.example:443",
            "x-forwarded-host: 192.0.2.1",
            "x-forwarded-server: streams.example",
            "forwarded: for=_hidden",
            "forwarded: proto=https;FOR=\"[2001:db8::1]:1\"",
            "forwarded: for=127.0.0.1;note=\", for=192.0.2.1",
            "forwarded: host=streams.example",
        ] {
            assert!(is_outside(lines, false) && is_outside(lines, true), "{lines}");
        }
    }

    #[test]
    fn a_proxy_for_this_machine_names_no_outsider() {
        for lines in [
            "",
            "x-forwarded-for: ::1\nx-forwarded-host: localhost:5173\nx-forwarded-port: 5173\nx-forwarded-proto: http",
            "x-forwarded-for: ::ffff:127.0.0.1,127.0.0.2:1, [::1]:1\nx-real-ip: [::1]",
            "x-forwarded-for: 127.0.0.1\nx-forwarded-host: App.Localhost\nx-forwarded-server: laptop",
            "x-forwarded-for: \nx-real-ip: unix:",
            "x-forwarded-host: listed.example:8443",
            "forwarded: for=\"[::1]:_port\";host=\"localhost:3000\";by=_proxy;proto=https",
        ] {
            assert!(!is_outside(lines, false), "{lines}");
        }
    }

    #[test]
    fn a_local_client_may_use_another_host_only_if_any_is_allowed() {
        let lines = "x-forwarded-for: 127.0.0.1\nx-forwarded-host: app.test";
        assert!(is_outside(lines, false) && !is_outside(lines, true));
    }
}
