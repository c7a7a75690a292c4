//! Who may ask: whoever bears the token. Without one the listener is on loopback, and whoever is on this
//! machine may ask, but not the web pages in their browser, which reach loopback as well.

use super::Problem;
use http::{HeaderMap, HeaderName, StatusCode, header};
use std::net::IpAddr;
use subtle::ConstantTimeEq;

/// Lets a request in, or says why not.
pub fn check(token: Option<&str>, headers: &HeaderMap) -> Result<(), Problem> {
    let refused = |why| Err(Problem::new(StatusCode::UNAUTHORIZED, why));
    match token {
        Some(token) => {
            let offered = headers.get(header::AUTHORIZATION).map(|value| value.as_bytes());
            let offered = offered.and_then(|value| value.strip_prefix(b"Bearer ")).unwrap_or_default();
            match bool::from(offered.ct_eq(token.as_bytes())) {
                true => Ok(()),
                false if headers.contains_key(header::AUTHORIZATION) => {
                    refused("the token is not that of this admin API")
                }
                false => refused(
                    "this admin API asks for a bearer token: --token-file FILE gives it to `headwater`",
                ),
            }
        }
        // A page may subscribe to a stream, and where webhooks may go to loopback one would come in here.
        None if headers.contains_key("webhook-signature") => {
            refused("a webhook may not change the cluster that sends it")
        }
        None if is_of_a_page(headers) => {
            refused("web pages need a bearer token, and this admin API has none: set --admin-token-file")
        }
        None => Ok(()),
    }
}

/// A browser says whose page asks, unless the page is of the very host that it asks. A page whose name leads to
/// this machine would be, so only names that nobody else can give away count.
fn is_of_a_page(headers: &HeaderMap) -> bool {
    let text = |name: HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let host = text(header::HOST);
    let foreign = text(header::ORIGIN)
        .is_some_and(|origin| origin.strip_prefix("http://").is_none_or(|origin| Some(origin) != host));
    foreign || host.is_some_and(|host| !is_of_this_machine(host))
}

fn is_of_this_machine(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    };
    let address = name.trim_start_matches('[').trim_end_matches(']');
    name.eq_ignore_ascii_case("localhost") || address.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(pairs: &[(HeaderName, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), value.parse().expect("a value"))).collect()
    }

    #[test]
    fn pages_are_refused_where_no_token_is_asked_for() {
        let from = |host, origin: Option<&str>| {
            let mut headers = asked(&[(header::HOST, host)]);
            headers.extend(origin.map(|origin| (header::ORIGIN, origin.parse().expect("a value"))));
            check(None, &headers).is_ok()
        };
        for host in ["127.0.0.1:4537", "localhost:4537", "LOCALHOST", "[::1]:4537", "[::1]", "127.0.0.1"] {
            assert!(from(host, None), "{host}");
            assert!(from(host, Some(&format!("http://{host}"))), "{host}");
            for origin in ["https://evil.example", "null", "http://127.0.0.1:4437", "http://localhost:1"] {
                assert!(!from(host, Some(origin)), "{origin} asks {host}");
            }
        }
        // A name that its owner lets lead to 127.0.0.1: the browser takes both for one.
        assert!(!from("evil.example:4537", Some("http://evil.example:4537")));
        assert!(!from("evil.example:4537", None));
        assert!(check(None, &HeaderMap::new()).is_ok());
        let webhook = asked(&[(HeaderName::from_static("webhook-signature"), "t=1,ed25519=x")]);
        assert!(check(None, &webhook).is_err(), "a page's subscription asks in its place");
    }

    #[test]
    fn a_token_is_enough_and_needed() {
        let with = |value| asked(&[(header::AUTHORIZATION, value), (header::HOST, "node1.example")]);
        assert!(check(Some("secret"), &with("Bearer secret")).is_ok());
        for wrong in ["Bearer secre", "Bearer secrets", "Basic secret", "secret", ""] {
            assert!(check(Some("secret"), &with(wrong)).is_err(), "{wrong}");
        }
        assert!(check(Some("secret"), &HeaderMap::new()).is_err());
    }
}
