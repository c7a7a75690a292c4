//! Peer authentication. Each request carries the protocol version, the cluster id and a token derived from
//! the cluster secret. It names its target member, to detect reused addresses, and its sending process, to
//! fence replaced ones. Traffic is not encrypted: the operator must secure the peer network.

use crate::dir::ClusterId;
use crate::wire::PROTOCOL;
use http::{HeaderMap, HeaderValue, StatusCode};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

const VERSION: &str = "headwater-protocol";
const CLUSTER: &str = "headwater-cluster";
const TOKEN: &str = "headwater-token";
const TO: &str = "headwater-member";
const FROM: &str = "headwater-from";

/// A cluster's credentials.
pub(crate) struct Auth {
    cluster: ClusterId,
    token: String,
    me: u64,
    /// `me` and the number of this process.
    from: String,
}

/// Who sends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sender {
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
    pub(crate) fn new(cluster: ClusterId, secret: &[u8], me: u64, process: u64) -> Auth {
        let mut hash = Sha256::new();
        hash.update(b"headwater peer token 1");
        hash.update((secret.len() as u64).to_le_bytes());
        hash.update(secret);
        hash.update(cluster.0.to_le_bytes());
        let token = hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
        Auth { cluster, token, me, from: format!("{me}.{process}") }
    }

    /// Adds the authentication headers. `to` is the target member, if known.
    pub(crate) fn sign(&self, headers: &mut HeaderMap, to: Option<u64>) {
        let mut put = |name: &'static str, text: String| {
            if let Ok(value) = HeaderValue::from_str(&text) {
                headers.insert(name, value);
            }
        };
        put(VERSION, PROTOCOL.to_string());
        put(CLUSTER, self.cluster.to_string());
        put(TOKEN, self.token.clone());
        put(FROM, self.from.clone());
        if let Some(to) = to {
            put(TO, to.to_string());
        }
    }

    /// Verifies and removes the authentication headers, and returns the sender.
    pub(crate) fn check(&self, headers: &mut HeaderMap) -> Result<Sender, AuthError> {
        let mut take = |name| {
            let value = headers.remove(name)?;
            value.to_str().ok().map(str::to_owned)
        };
        let reject = |status, text| Err(AuthError { status, text });
        let (version, cluster, token, to) = (take(VERSION), take(CLUSTER), take(TOKEN), take(TO));
        let from = take(FROM).as_deref().and_then(sender);
        match version {
            Some(version) if version == PROTOCOL.to_string() => {}
            Some(version) => {
                let text = format!("peer protocol {version}, this node speaks {PROTOCOL}");
                return reject(StatusCode::UPGRADE_REQUIRED, text);
            }
            None => return reject(StatusCode::BAD_REQUEST, "this is a peer listener".to_owned()),
        }
        match cluster {
            Some(cluster) if cluster == self.cluster.to_string() => {}
            other => {
                let other = other.unwrap_or_default();
                let text = format!("this node is in cluster {}, not in {other}", self.cluster);
                return reject(StatusCode::FORBIDDEN, text);
            }
        }
        let token = token.unwrap_or_default();
        if !bool::from(token.as_bytes().ct_eq(self.token.as_bytes())) {
            return reject(StatusCode::UNAUTHORIZED, "cluster secret mismatch".to_owned());
        }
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

fn sender(text: &str) -> Option<Sender> {
    let (member, process) = text.split_once('.')?;
    Some(Sender { member: member.parse().ok()?, process: process.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(from: &Auth, to: Option<u64>, at: &Auth) -> Result<(), StatusCode> {
        let mut headers = HeaderMap::new();
        from.sign(&mut headers, to);
        at.check(&mut headers).map(drop).map_err(|error| error.status)
    }

    #[test]
    fn only_who_knows_cluster_and_secret_gets_in() {
        let here = Auth::new(ClusterId(1), b"secret", 7, 1);
        assert_eq!(check(&Auth::new(ClusterId(1), b"secret", 8, 1), Some(7), &here), Ok(()));
        assert_eq!(check(&Auth::new(ClusterId(1), b"secret", 8, 1), None, &here), Ok(()));
        let other_secret = Auth::new(ClusterId(1), b"secre", 8, 1);
        assert_eq!(check(&other_secret, Some(7), &here), Err(StatusCode::UNAUTHORIZED));
        let other_cluster = Auth::new(ClusterId(2), b"secret", 8, 1);
        assert_eq!(check(&other_cluster, Some(7), &here), Err(StatusCode::FORBIDDEN));
        assert_eq!(check(&here, Some(9), &here), Err(StatusCode::MISDIRECTED_REQUEST));
        assert_eq!(here.check(&mut HeaderMap::new()).map_err(|r| r.status), Err(StatusCode::BAD_REQUEST));
        let mut headers = HeaderMap::new();
        Auth::new(ClusterId(1), b"secret", 8, 77).sign(&mut headers, None);
        assert_eq!(here.check(&mut headers).ok(), Some(Sender { member: 8, process: 77 }));
        let mut headers = HeaderMap::new();
        here.sign(&mut headers, None);
        headers.insert(VERSION, HeaderValue::from_static("99"));
        assert_eq!(here.check(&mut headers).map_err(|r| r.status), Err(StatusCode::UPGRADE_REQUIRED));
    }
}
