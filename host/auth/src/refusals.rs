//! Logs refused requests at a bounded rate. See `docs/design/requests.md`.

use crate::identity::Identity;
use headwater_node_env::{LogBudget, LogLimit};
use http::Method;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// Lines per minute for one credential from one network.
const CLIENT_LINES: u32 = 10;
/// Lines per minute for one genuine credential from anywhere, or for all others of a kind from one network.
const SOURCE_LINES: u32 = 20;
/// Lines per minute for all genuine credentials of a kind, and again for all others of that kind.
const CLASS_LINES: u32 = 200;
/// The longest text of a client in a line.
const MAX_TEXT_BYTES: usize = 512;

/// What precedes a secret in a path. A client may have escaped the query of a signed URL, or misplaced its token.
const SECRET_MARKERS: [&str; 5] = ["signature=", "signature%3d", "token=", "token%3d", "hwt_"];

/// A request that was refused because of its credential.
pub struct Refusal<'a> {
    /// Its credential.
    pub identity: Identity,
    /// Why it was refused.
    pub cause: String,
    /// Its method.
    pub method: &'a Method,
    /// Its path, without the query.
    pub path: &'a str,
    /// The address of its client, if that is known.
    pub client: Option<IpAddr>,
}

/// The refusals of one API.
pub struct RefusalLog {
    message: &'static str,
    limit: LogLimit,
}

impl RefusalLog {
    /// A log whose lines have this message.
    pub fn new(message: &'static str) -> RefusalLog {
        RefusalLog { message, limit: LogLimit::default() }
    }

    /// Logs a refusal at a monotonic time, unless there have been too many like it.
    pub fn record(&self, now: Duration, refusal: &Refusal<'_>) {
        let Some(omitted) = self.limit.admit(now, &refusal.budgets()) else { return };

        // Both log formats escape a field that is a string.
        tracing::warn!(
            cause = shorten(&refusal.cause),
            credential = refusal.identity.kind.as_str(),
            token = refusal.identity.id.as_deref().map(shorten),
            method = shorten(refusal.method.as_str()),
            path = shorten(without_secrets(refusal.path)),
            client = refusal.client.map(tracing::field::display),
            omitted = (omitted > 0).then_some(omitted),
            "{}",
            self.message
        );
    }
}

impl Refusal<'_> {
    fn budgets(&self) -> [LogBudget; 4] {
        let Identity { kind, id, is_genuine } = &self.identity;
        let class = (kind, is_genuine);
        let network = self.client.map(network_of);

        // The part of a request that a flood cannot easily vary.
        let source = if *is_genuine {
            LogBudget::new(("credential", class, id), SOURCE_LINES)
        } else {
            LogBudget::new(("network", class, network), SOURCE_LINES)
        };

        [
            LogBudget::new(("line", class, id, self.client, &self.cause, self.method, self.path), 1),
            LogBudget::new(("client", class, id, network), CLIENT_LINES),
            source,
            LogBudget::new(("class", class), CLASS_LINES),
        ]
    }
}

/// An IPv6 host can choose any address of its /64.
fn network_of(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
    }
}

/// Ends a path where a secret may begin.
fn without_secrets(path: &str) -> &str {
    let lower = path.to_ascii_lowercase();
    let ends = SECRET_MARKERS.iter().filter_map(|marker| Some(lower.find(marker)? + marker.len()));
    &path[..ends.min().unwrap_or(path.len())]
}

fn shorten(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Kind;

    const CLIENT: &str = "192.0.2.1";

    fn token(id: u32, is_genuine: bool) -> Identity {
        Identity { kind: Kind::StoredToken, id: Some(id.to_string()), is_genuine }
    }

    fn is_logged(limit: &LogLimit, identity: Identity, path: &str, client: &str) -> bool {
        let client = Some(client.parse().unwrap());
        let refusal = Refusal { identity, cause: "refused".to_owned(), method: &Method::GET, path, client };
        limit.admit(Duration::ZERO, &refusal.budgets()).is_some()
    }

    /// Sends 1,000 requests for different streams. Returns the limit and the number of lines.
    fn flood(request: impl Fn(u32) -> (Identity, String)) -> (LogLimit, u32) {
        let limit = LogLimit::default();
        let mut lines = 0;
        for number in 0..1_000 {
            let (identity, client) = request(number);
            lines += u32::from(is_logged(&limit, identity, &format!("/{number}"), &client));
        }
        (limit, lines)
    }

    fn spread(number: u32) -> String {
        format!("10.0.{}.{}", number / 256, number % 256)
    }

    #[test]
    fn a_repeated_request_is_logged_once_and_hides_no_other() {
        let limit = LogLimit::default();
        let logged = ["/a", "/a", "/b"].map(|path| is_logged(&limit, Identity::MISSING, path, CLIENT));
        assert_eq!(logged, [true, false, true]);
    }

    #[test]
    fn one_token_hides_no_other_at_its_address() {
        for is_genuine in [false, true] {
            let (limit, lines) = flood(|_| (token(1, is_genuine), CLIENT.to_owned()));
            assert_eq!(lines, CLIENT_LINES);
            assert!(is_logged(&limit, token(2, is_genuine), "/quiet", CLIENT));
        }
    }

    #[test]
    fn invented_tokens_hide_no_other_network_or_kind() {
        let (limit, lines) = flood(|number| (token(number, false), format!("2001:db8::{number:x}")));
        assert_eq!(lines, SOURCE_LINES);
        assert!(is_logged(&limit, token(1, false), "/quiet", CLIENT));
        assert!(is_logged(&limit, Identity::MISSING, "/quiet", "2001:db8::1"));
    }

    #[test]
    fn many_addresses_hide_no_genuine_token() {
        let (limit, lines) = flood(|number| (token(number, false), spread(number)));
        assert_eq!(lines, CLASS_LINES);
        assert!(is_logged(&limit, token(0, true), "/quiet", &spread(0)));

        let (limit, lines) = flood(|number| (token(1, true), spread(number)));
        assert_eq!(lines, SOURCE_LINES);
        assert!(is_logged(&limit, token(2, true), "/quiet", &spread(0)));
    }

    #[test]
    fn a_path_ends_before_a_secret_and_is_not_long() {
        assert_eq!(without_secrets("/a/b"), "/a/b");
        assert_eq!(without_secrets("/a%3Fsignature%3D1.2.3&token=4"), "/a%3Fsignature%3D");
        assert_eq!(without_secrets("/ü/hwt_1_secret"), "/ü/hwt_");
        assert_eq!(shorten(&"€".repeat(MAX_TEXT_BYTES)), "€".repeat(MAX_TEXT_BYTES / 3));
    }
}
