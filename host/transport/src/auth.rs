//! Peer authentication. Each request carries the protocol version, the cluster id and a token derived from
//! the cluster secret. It names its target member, to detect reused addresses, and its sending process, to
//! fence replaced ones. Only peer TLS keeps the token and the traffic confidential.

use crate::format_version::FormatVersion;
use crate::settings::{ClusterId, Identity, Settings};
use headwater_node_metadata::sha256;
use headwater_node_metadata::version::{V14, from_protocol, to_protocol};
use http::{HeaderMap, HeaderValue, StatusCode};
use subtle::ConstantTimeEq;

const VERSION: &str = "headwater-protocol";
/// The sender's newest cluster version.
const MAX_VERSION: &str = "headwater-max-version";
const CLUSTER: &str = "headwater-cluster";
const TOKEN: &str = "headwater-token";
const TO: &str = "headwater-member";
const FROM: &str = "headwater-from";

/// The rejection of a wrong secret. Restore matches on this text.
pub const SECRET_MISMATCH: &str = "cluster secret mismatch";

/// A cluster's credentials.
pub(crate) struct Auth {
    cluster: ClusterId,
    token: String,
    /// Includes `token`. The others are never sent.
    accepted_tokens: Vec<String>,
    me: u64,
    /// `me` and the number of this process.
    from: String,
    format: FormatVersion,
}

/// The process that sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    /// Its Raft member id.
    pub member: u64,
    /// Orders the processes of a member.
    pub process: u64,
}

/// Why a peer request was rejected.
#[derive(Debug)]
pub(crate) struct AuthError {
    pub status: StatusCode,
    pub text: String,
}

impl Auth {
    pub(crate) fn new(identity: Identity, settings: &Settings) -> Auth {
        let Identity { cluster, member, process, max_version } = identity;
        let secrets = std::iter::once(&settings.secret).chain(&settings.secondary_secret);
        Auth {
            cluster,
            token: token(cluster, &settings.secret),
            accepted_tokens: secrets.flat_map(|secret| equivalent_tokens(cluster, secret)).collect(),
            me: member,
            from: format!("{member}.{process}"),
            format: FormatVersion::up_to(max_version),
        }
    }

    pub(crate) fn format(&self) -> &FormatVersion {
        &self.format
    }

    /// Adds the authentication headers. `to` is the target member, if known.
    pub(crate) fn sign(&self, headers: &mut HeaderMap, to: Option<u64>) {
        let mut put = |name: &'static str, text: String| {
            if let Ok(value) = HeaderValue::from_str(&text) {
                headers.insert(name, value);
            }
        };
        put(VERSION, to_protocol(self.format.current()).to_string());
        put(MAX_VERSION, self.format.max().to_string());
        put(CLUSTER, self.cluster.to_string());
        put(TOKEN, self.token.clone());
        put(FROM, self.from.clone());
        if let Some(to) = to {
            put(TO, to.to_string());
        }
    }

    /// Verifies and removes the authentication headers, and returns the sender. Adopts its protocol if newer.
    pub(crate) fn check(&self, headers: &mut HeaderMap) -> Result<Sender, AuthError> {
        let mut take = |name| {
            let value = headers.remove(name)?;
            value.to_str().ok().map(str::to_owned)
        };
        let reject = |status, text| Err(AuthError { status, text });

        let version = take(VERSION);
        let cluster = take(CLUSTER);
        let token = take(TOKEN);
        let to = take(TO);
        let from = take(FROM).as_deref().and_then(sender);
        let max_version = take(MAX_VERSION).and_then(|max| max.parse().ok()).unwrap_or(V14);

        let Some(protocol) = version else {
            return reject(StatusCode::BAD_REQUEST, "this is a peer listener".to_owned());
        };
        let version = protocol.parse().map(from_protocol).unwrap_or_default();
        if !self.format.supports(version) {
            let max = to_protocol(self.format.max());
            let text = format!("peer protocol {protocol}, this node speaks 1 to {max}");
            return reject(StatusCode::UPGRADE_REQUIRED, text);
        }

        match cluster {
            Some(cluster) if cluster == self.cluster.to_string() => {}
            other => {
                let other = other.unwrap_or_default();
                // Without a cluster secret, the id is all that keeps other users of the machine out.
                let text = format!("this node is not in cluster {other}");
                return reject(StatusCode::FORBIDDEN, text);
            }
        }

        let token = token.unwrap_or_default();
        if !self.accepted_tokens.iter().any(|expected| token.as_bytes().ct_eq(expected.as_bytes()).into()) {
            return reject(StatusCode::UNAUTHORIZED, SECRET_MISMATCH.to_owned());
        }

        let current = self.format.current();
        if max_version < current {
            let text = format!(
                "the cluster is at version {current}, but the connecting node supports only versions up to \
                 {max_version}: install a newer headwater on it"
            );
            return reject(StatusCode::UPGRADE_REQUIRED, text);
        }
        self.format.raise(version);

        match to {
            Some(to) if to != self.me.to_string() => {
                let text = format!("this is member {}, not {to}", self.me);
                reject(StatusCode::MISDIRECTED_REQUEST, text)
            }
            _ => from.ok_or_else(|| AuthError {
                status: StatusCode::BAD_REQUEST,
                text: "missing or invalid sender header".to_owned(),
            }),
        }
    }
}

/// The same secret as read from a file with a byte order mark if it has none, and vice versa.
///
/// Verifiers accept both. The mark cannot be stripped, because release 089f542 treats it as part of the secret.
pub fn equivalent_secret(secret: &[u8]) -> Vec<u8> {
    let mark = "\u{feff}".as_bytes();
    match secret.strip_prefix(mark) {
        // An empty secret would match a request without credentials.
        Some([]) => secret.to_vec(),
        Some(rest) => rest.to_vec(),
        None => [mark, secret].concat(),
    }
}

fn equivalent_tokens(cluster: ClusterId, secret: &[u8]) -> [String; 2] {
    [token(cluster, secret), token(cluster, &equivalent_secret(secret))]
}

fn token(cluster: ClusterId, secret: &[u8]) -> String {
    let length = (secret.len() as u64).to_le_bytes();
    let parts: [&[u8]; 4] = [b"headwater peer token 1", &length, secret, &cluster.0.to_le_bytes()];
    sha256(&parts.concat()).to_string()
}

fn sender(text: &str) -> Option<Sender> {
    let (member, process) = text.split_once('.')?;
    Some(Sender { member: member.parse().ok()?, process: process.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::version::LATEST;

    fn with_version(cluster: u128, secret: &[u8], member: u64, process: u64, max_version: u32) -> Auth {
        let identity = Identity { cluster: ClusterId(cluster), member, process, max_version };
        Auth::new(identity, &Settings { secret: secret.to_vec(), ..Settings::default() })
    }

    fn latest(cluster: u128, secret: &[u8], member: u64, process: u64) -> Auth {
        with_version(cluster, secret, member, process, LATEST)
    }

    fn check(from: &Auth, to: Option<u64>, at: &Auth) -> Result<(), StatusCode> {
        let mut headers = HeaderMap::new();
        from.sign(&mut headers, to);
        at.check(&mut headers).map(drop).map_err(|error| error.status)
    }

    #[test]
    fn a_stranger_does_not_learn_the_cluster_id() {
        let cluster = 0x1234_5678_9abc;
        let mut headers = HeaderMap::new();
        latest(1, b"", 7, 1).sign(&mut headers, None);

        let error = latest(cluster, b"", 8, 1).check(&mut headers).unwrap_err();
        assert_eq!(error.status, StatusCode::FORBIDDEN);
        assert!(!error.text.contains(&ClusterId(cluster).to_string()), "{}", error.text);
    }

    #[test]
    fn finalized_member_rejects_old_builds_and_informs_lagging_ones() {
        let auth = |secret, max| with_version(1, secret, 7, 1, max);
        let old = auth(b"a", 14);
        let lagging = auth(b"a", 15);
        let finalized = auth(b"a", 15);
        finalized.format.raise(15);
        for (from, to) in [(&old, &lagging), (&lagging, &old), (&lagging, &finalized)] {
            assert_eq!(check(from, None, to), Ok(()));
        }
        for (from, to) in [(&old, &finalized), (&finalized, &old)] {
            assert_eq!(check(from, None, to), Err(StatusCode::UPGRADE_REQUIRED));
        }
        let stranger = auth(b"b", 15);
        assert_eq!(check(&finalized, None, &stranger), Err(StatusCode::UNAUTHORIZED));
        assert_eq!([&old, &lagging, &stranger].map(|auth| auth.format.current()), [14; 3]);
        assert_eq!(check(&finalized, None, &lagging), Ok(()));
        assert_eq!(lagging.format.current(), 15);
    }

    #[test]
    fn a_byte_order_mark_is_sent_but_not_required() {
        let auth = |secret: &str| latest(1, secret.as_bytes(), 7, 1);
        let plain = auth("a");
        let marked = auth("\u{feff}a");
        assert_eq!((check(&plain, None, &marked), check(&marked, None, &plain)), (Ok(()), Ok(())));
        assert_eq!(check(&auth("\u{feff}b"), None, &marked), Err(StatusCode::UNAUTHORIZED));
        assert_eq!(check(&auth(""), None, &auth("\u{feff}")), Err(StatusCode::UNAUTHORIZED));
        // The only token that release 089f542 accepts with this file.
        let mut headers = HeaderMap::new();
        marked.sign(&mut headers, None);
        assert_eq!(headers[TOKEN], "90101719de48a3b7a4db4aef14e81fa4b14ab673b81d8f100fc31730994b7987");
    }

    #[test]
    fn a_request_needs_the_cluster_id_and_secret() {
        let here = latest(1, b"secret", 7, 1);
        assert_eq!(check(&latest(1, b"secret", 8, 1), Some(7), &here), Ok(()));
        assert_eq!(check(&latest(1, b"secret", 8, 1), None, &here), Ok(()));
        let other_secret = latest(1, b"secre", 8, 1);
        assert_eq!(check(&other_secret, Some(7), &here), Err(StatusCode::UNAUTHORIZED));
        let other_cluster = latest(2, b"secret", 8, 1);
        assert_eq!(check(&other_cluster, Some(7), &here), Err(StatusCode::FORBIDDEN));
        assert_eq!(check(&here, Some(9), &here), Err(StatusCode::MISDIRECTED_REQUEST));
        assert_eq!(here.check(&mut HeaderMap::new()).map_err(|r| r.status), Err(StatusCode::BAD_REQUEST));
        let mut headers = HeaderMap::new();
        latest(1, b"secret", 8, 77).sign(&mut headers, None);
        assert_eq!(here.check(&mut headers).ok(), Some(Sender { member: 8, process: 77 }));
        let mut headers = HeaderMap::new();
        here.sign(&mut headers, None);
        headers.insert(VERSION, HeaderValue::from_static("99"));
        assert_eq!(here.check(&mut headers).map_err(|r| r.status), Err(StatusCode::UPGRADE_REQUIRED));
    }
}
