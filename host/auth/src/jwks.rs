//! Loads and refreshes the public keys of the JWT issuer (RFC 7517).

use crate::key::{Key, KeySet};
use anyhow::{Context, Result, bail};
use arc_swap::ArcSwap;
use bytes::Bytes;
use headwater_node_env::Env;
use headwater_node_outbound::is_local_host;
use http::{Request, header};
use serde::{Serialize, Serializer};
use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Mutex;
use url::{Position, Url};

const FETCH_TIMEOUT: Duration = Duration::from_secs(4);
/// How many skipped keys of a set are logged.
const MAX_NAMED: usize = 32;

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
        let is_loopback = url.host_str().is_some_and(is_local_host);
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
pub(crate) struct Jwks {
    env: Env,
    source: JwksSource,
    /// Empty until the first load.
    pub keys: ArcSwap<Vec<Arc<Key>>>,
    /// Whether the issuer's last set had no usable key.
    is_set_empty: AtomicBool,
    /// Why the last set's other keys are unusable.
    skipped: parking_lot::Mutex<Vec<String>>,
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
    pub(crate) fn new(env: Env, source: JwksSource) -> Jwks {
        Jwks {
            env,
            source,
            keys: ArcSwap::default(),
            is_set_empty: AtomicBool::new(false),
            skipped: Default::default(),
            disabled: Default::default(),
            attempted: Mutex::default(),
            failure: Default::default(),
        }
    }

    /// The first load of a file, in which a set without usable keys is a mistake.
    pub(crate) async fn load_first(&self) -> Result<()> {
        self.refresh(Duration::ZERO).await?;
        if self.is_set_empty.load(Relaxed) {
            let causes: String = self.skipped.lock().iter().map(|key| format!("; {key}")).collect();
            bail!("cannot load --jwks {}: it has no usable signature key{causes}", self.source);
        }
        Ok(())
    }

    /// Whether this node has no key, although the issuer may have one.
    pub(crate) fn awaits_keys(&self) -> bool {
        self.keys.load().is_empty() && !self.is_set_empty.load(Relaxed)
    }

    /// Whether valid JWTs may be refused because the keys cannot be loaded.
    pub(crate) fn lacks_keys(&self) -> bool {
        self.awaits_keys() || self.failure.lock().is_some_and(|failure| failure.is_key_wanted)
    }

    /// Notes that a JWT has needed an unknown key. That matters only while loads fail.
    pub(crate) fn record_unknown_key(&self) {
        if let Some(failure) = self.failure.lock().as_mut() {
            failure.is_key_wanted = true;
        }
    }

    /// Loads the keys unless that was attempted within `min_age`. Returns whether they changed. A failure keeps
    /// the previous keys.
    pub(crate) async fn refresh(&self, min_age: Duration) -> Result<bool> {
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

        let set = loaded.with_context(|| format!("cannot load --jwks {}", self.source))?;
        self.report_unusable(&set);
        let mut loaded = set.keys;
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

    /// Records what a set lacks, and logs it unless the previous set lacked the same.
    fn report_unusable(&self, set: &KeySet) {
        let mut skipped = self.skipped.lock();
        if *skipped != set.skipped {
            for key in set.skipped.iter().take(MAX_NAMED) {
                tracing::warn!(source = %self.source, "skipped the JWT issuer's {key}");
            }
            skipped.clone_from(&set.skipped);
        }

        let was_empty = self.is_set_empty.swap(set.keys.is_empty(), Relaxed);
        if set.keys.is_empty() && !was_empty {
            tracing::warn!(source = %self.source, "the JWT issuer has no usable key, so every JWT is refused");
        }
    }

    async fn load(&self) -> Result<KeySet> {
        match &self.source {
            JwksSource::Url(url) => {
                let request =
                    Request::builder().header(header::ACCEPT, "application/json").body(Bytes::new())?;
                KeySet::parse(headwater_node_outbound::send(&self.env, url, request).await?.body())
            }
            JwksSource::File(path) => {
                let disk = self.env.disk.clone();
                let path = path.clone();
                KeySet::parse(&self.env.blocking(move || disk.read(&path)).await?)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_only_over_a_trusted_channel() {
        for good in [
            "keys.json",
            "https://id.example/keys",
            "http://127.0.0.1:1/",
            "http://[::1]/",
            "http://id.localhost/",
        ] {
            assert_eq!(good.parse::<JwksSource>().unwrap().to_string(), good);
        }
        for bad in ["http://id.example/", "ftp://localhost/", "https://a:b@id.example/", "https://"] {
            assert!(bad.parse::<JwksSource>().is_err(), "{bad}");
        }
        let source: JwksSource = "https://id.example/keys?key=secret".parse().unwrap();
        assert_eq!(source.to_string(), "https://id.example/keys");
    }

    #[tokio::test]
    async fn a_file_without_a_usable_key_stops_the_start() {
        let env = headwater_node_env::sim::World::new(1).env("n");
        let file = PathBuf::from("/etc/keys");
        env.disk.create_dir_all(file.parent().unwrap()).unwrap();
        for (keys, expected) in
            [("", "no usable signature key"), (r#"{"kid":"a","kty":"oct"}"#, r#"key "a""#)]
        {
            env.disk.write_atomic(&file, format!(r#"{{"keys":[{keys}]}}"#).as_bytes()).unwrap();
            let error =
                Jwks::new(env.clone(), JwksSource::File(file.clone())).load_first().await.unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
