//! Loads and refreshes the public keys of the JWT issuer (RFC 7517).

use crate::algorithm;
use anyhow::{Context, Result, bail, ensure};
use arc_swap::ArcSwap;
use bytes::Bytes;
use headwater_env::Env;
use headwater_node_protocol::json::strip_bom;
use http::{Request, header};
use jsonwebtoken::jwk::{Jwk, PublicKeyUse, ThumbprintHash};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use url::{Host, Position, Url};

const FETCH_TIMEOUT: Duration = Duration::from_secs(4);

/// Where the key set is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JwksSource {
    /// A local file.
    File(PathBuf),
    /// An HTTPS URL, or an HTTP URL on loopback.
    Url(Url),
}

impl FromStr for JwksSource {
    type Err = String;

    fn from_str(text: &str) -> Result<JwksSource, String> {
        if !text.contains("://") {
            return Ok(JwksSource::File(text.into()));
        }
        let url = Url::parse(text).map_err(|error| format!("invalid URL: {error}"))?;
        let is_loopback = url.host().is_some_and(|host| match host {
            Host::Domain(name) => name == "localhost",
            Host::Ipv4(address) => address.is_loopback(),
            Host::Ipv6(address) => address.is_loopback(),
        });
        let is_secure = url.scheme() == "https" || (url.scheme() == "http" && is_loopback);
        if !is_secure || url.authority().contains('@') {
            return Err(
                "expected a path, or a URL without credentials: https://, or http:// on loopback".into()
            );
        }
        Ok(JwksSource::Url(url))
    }
}

/// Omits the query, which may hold an API key.
impl fmt::Display for JwksSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            JwksSource::File(path) => write!(f, "{}", path.display()),
            JwksSource::Url(url) => f.write_str(&url[..Position::AfterPath]),
        }
    }
}

impl Serialize for JwksSource {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// A public key of the issuer.
pub struct Key {
    jwk: Jwk,
    pub decoding: DecodingKey,
}

impl Key {
    /// `None` unless it is a public signature key of a supported type.
    fn parse(value: &Value) -> Option<Key> {
        let mut jwk = Jwk::deserialize(value).ok()?;
        if let Some(name) = value["alg"].as_str() {
            jwk.common.key_algorithm = Some(algorithm::parse(name)?.into());
        }
        let decoding = DecodingKey::from_jwk(&jwk).ok()?;
        let signs = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
        // Anyone who can read the set could sign with a symmetric key.
        (signs && decoding.family() != AlgorithmFamily::Hmac).then_some(Key { jwk, decoding })
    }

    /// Identifies the key material, whatever its id or its place in the set (RFC 7638).
    fn thumbprint(&self) -> String {
        // A key whose curve does not fit its type has none.
        self.jwk.thumbprint(ThumbprintHash::SHA256).unwrap_or_else(|_| json!(self.jwk.algorithm).to_string())
    }

    /// Whether it may have signed a JWT with this algorithm and key id.
    pub fn matches(&self, algorithm: Algorithm, id: Option<&str>) -> bool {
        let common = &self.jwk.common;
        self.decoding.family() == algorithm.family()
            && common.key_algorithm.is_none_or(|own| own == algorithm.into())
            && id.zip(common.key_id.as_deref()).is_none_or(|(id, own)| id == own)
    }
}

/// The keys that a node has from a file. Unlike those at a URL, they can differ between deployments.
#[derive(Clone)]
pub struct KeyFile(pub(crate) Arc<Jwks>);

impl KeyFile {
    /// The thumbprints of the keys that are accepted now.
    pub fn thumbprints(&self) -> BTreeSet<String> {
        self.0.keys.load().iter().map(|key| key.thumbprint()).collect()
    }

    /// Rejects a key, also after the file is loaded again, and returns its id. Must precede the first request.
    pub fn disable(&self, thumbprint: &str) -> Option<String> {
        self.0.disabled.lock().insert(thumbprint.to_owned());

        let keys = self.0.keys.load_full();
        let (disabled, kept): (Vec<_>, Vec<_>) =
            keys.iter().cloned().partition(|key| key.thumbprint() == thumbprint);
        self.0.keys.store(Arc::new(kept));
        disabled.first()?.jwk.common.key_id.clone()
    }
}

/// The last key set that was loaded.
pub struct Jwks {
    env: Env,
    source: JwksSource,
    /// Empty until the first load.
    pub keys: ArcSwap<Vec<Arc<Key>>>,
    /// The thumbprints of the keys that a load skips.
    disabled: parking_lot::Mutex<BTreeSet<String>>,
    /// When the last attempt ended. Held during an attempt.
    attempted: Mutex<Option<Duration>>,
    /// `None` if the last attempt succeeded.
    failure: parking_lot::Mutex<Option<Failure>>,
}

/// A series of failed loads.
#[derive(Clone, Copy, Default)]
struct Failure {
    /// A JWT has needed a key that the issuer may have added.
    is_key_wanted: bool,
}

impl Jwks {
    pub fn new(env: Env, source: JwksSource) -> Jwks {
        Jwks {
            env,
            source,
            keys: ArcSwap::default(),
            disabled: Default::default(),
            attempted: Mutex::default(),
            failure: Default::default(),
        }
    }

    /// Whether valid JWTs may be refused because the keys cannot be loaded.
    pub fn lacks_keys(&self) -> bool {
        self.keys.load().is_empty() || self.failure.lock().is_some_and(|failure| failure.is_key_wanted)
    }

    /// Notes that a JWT has needed an unknown key. That matters only while loads fail.
    pub fn record_unknown_key(&self) {
        if let Some(failure) = self.failure.lock().as_mut() {
            failure.is_key_wanted = true;
        }
    }

    /// Loads the keys unless that was attempted within `min_age`. Returns whether they changed. A failure keeps
    /// the previous keys.
    pub async fn refresh(&self, min_age: Duration) -> Result<bool> {
        let mut attempted = self.attempted.lock().await;
        if attempted.is_some_and(|at| self.env.clock.monotonic() < at + min_age) {
            return Ok(false);
        }
        let loaded = self.env.timeout(FETCH_TIMEOUT, self.load()).await;
        *attempted = Some(self.env.clock.monotonic());
        let loaded = loaded.context("timed out").and_then(|loaded| loaded);
        if loaded.is_ok() {
            *self.failure.lock() = None;
        } else {
            self.failure.lock().get_or_insert_default();
        }
        let mut loaded = loaded.with_context(|| format!("cannot load --jwks {}", self.source))?;
        loaded.retain(|key| !self.disabled.lock().contains(&key.thumbprint()));

        let old = self.keys.load_full();
        if loaded.iter().map(|key| &key.jwk).eq(old.iter().map(|key| &key.jwk)) {
            return Ok(false);
        }
        // Grants refer to their key, so one that stays must keep its identity.
        let keep =
            |key: Key| old.iter().find(|old| old.jwk == key.jwk).cloned().unwrap_or_else(|| key.into());
        tracing::info!(source = %self.source, keys = loaded.len(), "loaded the JWT issuer's keys");
        self.keys.store(Arc::new(loaded.into_iter().map(keep).collect()));
        Ok(true)
    }

    async fn load(&self) -> Result<Vec<Key>> {
        match &self.source {
            JwksSource::Url(url) => {
                let request =
                    Request::builder().header(header::ACCEPT, "application/json").body(Bytes::new())?;
                parse(headwater_node_outbound::send(&self.env, url, request).await?.body())
            }
            JwksSource::File(path) => {
                let disk = self.env.disk.clone();
                let path = path.clone();
                parse(&self.env.blocking(move || disk.read(&path)).await?)
            }
        }
    }
}

pub fn parse(bytes: &[u8]) -> Result<Vec<Key>> {
    const EXPECTED: &str = r#"expected a JSON Web Key Set in UTF-8, such as {"keys": [...]}"#;
    let document: Value = serde_json::from_slice(strip_bom(bytes)).context(EXPECTED)?;
    let listed = match (document["keys"].as_array(), document["jwks_uri"].as_str()) {
        (Some(listed), _) => listed,
        (None, Some(url)) => bail!("it is an OpenID configuration: use its `jwks_uri`, {url:?}"),
        (None, None) => bail!(EXPECTED),
    };
    let keys: Vec<Key> = listed.iter().filter_map(Key::parse).collect();
    let kinds =
        listed.iter().filter_map(|key| ["alg", "crv", "kty"].iter().find_map(|name| key[*name].as_str()));
    ensure!(
        !keys.is_empty(),
        "it has no signature key for {}; found {:?}",
        algorithm::SUPPORTED,
        Vec::from_iter(kinds.take(8))
    );
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_only_over_a_trusted_channel() {
        for good in ["keys.json", "https://id.example/keys", "http://127.0.0.1:1/", "http://[::1]/"] {
            assert_eq!(good.parse::<JwksSource>().unwrap().to_string(), good);
        }
        for bad in ["http://id.example/", "ftp://localhost/", "https://a:b@id.example/", "https://"] {
            assert!(bad.parse::<JwksSource>().is_err(), "{bad}");
        }
        let source: JwksSource = "https://id.example/keys?key=secret".parse().unwrap();
        assert_eq!(source.to_string(), "https://id.example/keys");
    }

    #[test]
    fn unusable_keys_are_skipped() {
        let unusable =
            r#"{"kty":"oct","k":"AAAA"},{"kty":"RSA","use":"enc","n":"AQAB","e":"AQAB"},{"kty":"new"},7"#;
        assert!(parse(format!(r#"{{"keys":[{unusable}]}}"#).as_bytes()).is_err());
        let set = format!("\u{feff}{{\"keys\":[{unusable},{}]}}", r#"{"kty":"RSA","n":"AQAB","e":"AQAB"}"#);
        assert_eq!(parse(set.as_bytes()).unwrap().len(), 1);
    }
}
