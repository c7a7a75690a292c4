//! Cluster keys: an Ed25519 key signs webhooks, and an HMAC key authenticates worker tokens.
//!
//! Both derive from a seed stored in the metadata log, encrypted with the cluster secret so that the log
//! alone reveals no key. A node that cannot decrypt the latest seed (after a secret change) adds a new one.
//! The last few public keys stay published. A rotation stores one key several times: see `reseal.rs`.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac::{self, HMAC_SHA256};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use headwater_node_env::Env;
use headwater_node_metadata::{SigningKey, SubscriptionId, View};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Token lifetime in seconds. Its generation usually ends much sooner.
pub(crate) const TOKEN_TTL_SECS: u64 = 24 * 3600;

/// Decrypts and caches the cluster's keys.
pub(crate) struct Keyring {
    primary: Seal,
    secondary: Option<Seal>,
    opened: Mutex<BTreeMap<Bytes, Option<Arc<Key>>>>,
}

/// The encryption keys of one cluster secret.
struct Seal {
    key: LessSafeKey,
    /// Decrypts the keys of nodes whose secret file differs by a byte order mark.
    equivalent_key: LessSafeKey,
}

/// A decrypted key.
pub(crate) struct Key {
    pair: Ed25519KeyPair,
    /// The secret of worker tokens.
    tokens: hmac::Tag,
    id: String,
}

/// Why a token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    /// This cluster did not issue it for this subscription.
    #[error("the token is invalid for this subscription")]
    Invalid,
    /// It has expired.
    #[error("the token has expired")]
    Expired,
}

/// The JWT claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Claims {
    sub: u64,
    generation: u64,
    /// Seconds since 1970.
    exp: u64,
}

impl Seal {
    fn new(secret: &[u8]) -> Seal {
        Seal {
            key: Seal::derive(secret),
            equivalent_key: Seal::derive(&headwater_node_transport::equivalent_secret(secret)),
        }
    }

    fn derive(secret: &[u8]) -> LessSafeKey {
        let key = hmac::sign(&hmac::Key::new(HMAC_SHA256, secret), b"headwater: keys of subscriptions");
        let key =
            UnboundKey::new(&AES_256_GCM, key.as_ref()).expect("a SHA-256 digest is a valid AES-256 key");
        LessSafeKey::new(key)
    }

    fn encrypt(&self, env: &Env, seed: &[u8; 32], created_ms: u64) -> SigningKey {
        let mut nonce = [0; NONCE_LEN];
        env.entropy.fill(&mut nonce);
        let public = Key::new(seed).public();
        let mut sealed = seed.to_vec();
        let aad = Aad::from(public);
        self.key
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut sealed)
            .expect("encrypting 32 bytes cannot fail");
        let sealed = [&nonce[..], &sealed].concat().into();
        SigningKey { public, sealed, created_ms }
    }

    /// Returns the seed.
    fn decrypt(&self, key: &SigningKey) -> Option<[u8; 32]> {
        let (nonce, sealed) = key.sealed.split_at_checked(NONCE_LEN)?;
        [&self.key, &self.equivalent_key].into_iter().find_map(|seal| {
            let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
            seal.open_in_place(nonce, Aad::from(key.public), &mut sealed.to_vec())
                .ok()?
                .first_chunk()
                .copied()
        })
    }
}

impl Keyring {
    /// `secret` is the cluster secret, which is empty if the nodes are unreachable from outside.
    /// `secondary` also decrypts, but never encrypts.
    pub(crate) fn new(secret: &[u8], secondary: Option<&[u8]>) -> Keyring {
        Keyring { primary: Seal::new(secret), secondary: secondary.map(Seal::new), opened: Mutex::default() }
    }

    /// Whether there is a secondary secret.
    pub(crate) fn is_rotating(&self) -> bool {
        self.secondary.is_some()
    }

    /// Generates an encrypted key.
    pub(crate) fn generate(&self, env: &Env, created_ms: u64) -> SigningKey {
        let mut seed = [0; 32];
        env.entropy.fill(&mut seed);
        self.primary.encrypt(env, &seed, created_ms)
    }

    /// Returns the current signing key, if this node can decrypt it, and the number of keys ever added.
    pub(crate) fn current(&self, view: &View) -> (Option<Arc<Key>>, u64) {
        (copies_of_current(view).find_map(|key| self.open(key)), keys_added(view))
    }

    /// If only the secondary secret decrypts the current key, returns a copy encrypted with the primary one, and
    /// the number of keys ever added.
    pub(crate) fn reseal(&self, env: &Env, view: &View) -> Option<(SigningKey, u64)> {
        let secondary = self.secondary.as_ref()?;
        if copies_of_current(view).any(|key| self.primary.decrypt(key).is_some()) {
            return None;
        }
        let (seed, key) = copies_of_current(view).find_map(|key| Some((secondary.decrypt(key)?, key)))?;
        Some((self.primary.encrypt(env, &seed, key.created_ms), keys_added(view)))
    }

    fn open(&self, key: &SigningKey) -> Option<Arc<Key>> {
        let mut opened = self.opened.lock();
        if let Some(known) = opened.get(&key.sealed) {
            return known.clone();
        }
        let seed = self.primary.decrypt(key).or_else(|| self.secondary.as_ref()?.decrypt(key));
        let found = seed.map(|seed| Arc::new(Key::new(&seed)));
        if found.is_none() {
            tracing::warn!("cannot decrypt a signing key: it was encrypted with a different cluster secret");
        }
        opened.insert(key.sealed.clone(), found.clone());
        found
    }

    /// Verifies a worker's token and returns its generation.
    pub(crate) fn verify(
        &self,
        view: &View,
        token: &str,
        subscription: SubscriptionId,
        now_ms: u64,
    ) -> Result<u64, BadToken> {
        let mut keys = view.signing_keys().rev().filter_map(|(_, key)| self.open(key));
        let claims = keys.find_map(|key| key.claims_of(token));
        match claims.filter(|claims| claims.sub == subscription.0) {
            None => Err(BadToken::Invalid),
            Some(claims) if claims.exp <= now_ms / 1000 => Err(BadToken::Expired),
            Some(claims) => Ok(claims.generation),
        }
    }
}

impl Key {
    fn new(seed: &[u8; 32]) -> Key {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).expect("any 32 bytes are a seed");
        let tokens = hmac::sign(&hmac::Key::new(HMAC_SHA256, seed), b"headwater: tokens of workers");
        let mut key = Key { pair, tokens, id: String::new() };
        key.id = id(&key.public());
        key
    }

    fn public(&self) -> [u8; 32] {
        self.pair.public_key().as_ref().try_into().expect("an Ed25519 public key has 32 bytes")
    }

    /// The key id (`kid`).
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// The value of `Webhook-Signature`.
    pub(crate) fn sign(&self, body: &[u8], now_ms: u64) -> String {
        let time = now_ms / 1000;
        let signature = self.pair.sign(&[format!("{time}.").as_bytes(), body].concat());
        format!("t={time},kid={},ed25519={}", self.id, URL_SAFE_NO_PAD.encode(signature))
    }

    /// A token for one generation of a subscription.
    pub(crate) fn token(&self, subscription: SubscriptionId, generation: u64, now_ms: u64) -> String {
        let claims = Claims { sub: subscription.0, generation, exp: now_ms / 1000 + TOKEN_TTL_SECS };
        let key = EncodingKey::from_secret(self.tokens.as_ref()).expect("a digest is a valid secret");
        jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key).expect("the key is for HS256")
    }

    /// The claims of a token that this key has signed, even if it has expired.
    fn claims_of(&self, token: &str) -> Option<Claims> {
        let mut validation = Validation::new(Algorithm::HS256);
        // The library would read the system's clock.
        validation.validate_exp = false;

        let key = DecodingKey::from_secret(self.tokens.as_ref()).expect("a digest is a valid secret");
        Some(jsonwebtoken::decode(token, &key, &validation).ok()?.claims)
    }
}

/// The stored copies of the key that signs, newest first.
fn copies_of_current(view: &View) -> impl Iterator<Item = &SigningKey> {
    let current = view.signing_keys().next_back().map(|(_, key)| key.public);
    view.signing_keys().rev().map(|(_, key)| key).filter(move |key| Some(key.public) == current)
}

fn keys_added(view: &View) -> u64 {
    view.signing_keys().next_back().map_or(0, |(number, _)| number)
}

/// The published keys: a JSON Web Key Set.
pub(crate) fn published(view: &View) -> Value {
    let mut seen = BTreeSet::new();
    let keys = view.signing_keys().rev().filter(|(_, key)| seen.insert(key.public)).map(|(_, key)| {
        json!({
            "kty": "OKP",
            "crv": "Ed25519",
            "kid": id(&key.public),
            "use": "sig",
            "alg": "EdDSA",
            "x": URL_SAFE_NO_PAD.encode(key.public),
        })
    });
    json!({ "keys": keys.collect::<Vec<_>>() })
}

/// The key's thumbprint (RFC 7638): its required members in order.
fn id(public: &[u8; 32]) -> String {
    let members = format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{}"}}"#, URL_SAFE_NO_PAD.encode(public));
    format!("ds_{}", URL_SAFE_NO_PAD.encode(headwater_node_metadata::sha256(members.as_bytes()).0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
    use headwater_node_env::sim::World;
    use headwater_node_metadata::testing::{session, three};
    use headwater_node_metadata::{Command, Subscribe};

    /// A view with these keys.
    fn view(keys: &[SigningKey]) -> View {
        let mut cluster = three();
        for (known, key) in (0..).zip(keys) {
            let add = Subscribe::AddKey { key: key.clone(), known };
            cluster.propose(session(1, 10), Command::Subscribe(add));
        }
        cluster.state.view()
    }

    #[test]
    fn a_signature_is_verified_with_the_published_key() {
        let env = World::new(1).env("n");
        let ring = Keyring::new(b"secret", None);
        let view = view(&[ring.generate(&env, 0)]);
        let key = ring.current(&view).0.unwrap();
        let value = key.sign(b"{}", 1_700_000_000_999);
        let (head, signature) = value.rsplit_once(",ed25519=").unwrap();
        assert_eq!(head, format!("t=1700000000,kid={}", key.id()));
        let set = published(&view);
        assert_eq!(set["keys"][0]["kid"], key.id());
        let public = URL_SAFE_NO_PAD.decode(set["keys"][0]["x"].as_str().unwrap()).unwrap();
        let signature = URL_SAFE_NO_PAD.decode(signature).unwrap();
        let public = UnparsedPublicKey::new(&ED25519, public);
        assert!(public.verify(b"1700000000.{}", &signature).is_ok());
        assert!(public.verify(b"1700000001.{}", &signature).is_err());
    }

    #[test]
    fn token_is_bound_to_subscription_generation_and_expiry() {
        let env = World::new(1).env("n");
        let ring = Keyring::new(b"", None);
        let view = view(&[ring.generate(&env, 0)]);
        let one = SubscriptionId(1);
        let two = SubscriptionId(2);
        let token = ring.current(&view).0.unwrap().token(one, 7, 5_000);
        assert_eq!(ring.verify(&view, &token, one, 5_000), Ok(7));
        assert_eq!(ring.verify(&view, &token, two, 5_000), Err(BadToken::Invalid));
        assert_eq!(ring.verify(&view, &token, one, 5_000 + TOKEN_TTL_SECS * 1000), Err(BadToken::Expired));
        let claims = URL_SAFE_NO_PAD.encode(r#"{"sub":1,"generation":8,"exp":99999999999}"#);
        let tag = token.rsplit_once('.').unwrap().1;
        let none = URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
        for forged in [
            format!("{}.{claims}.{tag}", URL_SAFE_NO_PAD.encode(r#"{"typ":"JWT","alg":"HS256"}"#)),
            format!("{none}.{claims}."),
            format!("{token}x"),
            String::new(),
        ] {
            assert_eq!(ring.verify(&view, &forged, one, 5_000), Err(BadToken::Invalid), "{forged}");
        }
    }

    #[test]
    fn a_byte_order_mark_in_the_secret_keeps_keys_readable() {
        let env = World::new(1).env("n");
        let plain = Keyring::new(b"one", None);
        let marked = Keyring::new("\u{feff}one".as_bytes(), None);
        assert!(plain.current(&view(&[marked.generate(&env, 0)])).0.is_some());
        assert!(marked.current(&view(&[plain.generate(&env, 0)])).0.is_some());
    }

    #[test]
    fn keys_need_their_secret_and_survive_rotation() {
        let env = World::new(1).env("n");
        let ring = Keyring::new(b"one", None);
        let other = Keyring::new(b"two", None);
        let first = ring.generate(&env, 0);
        let token =
            ring.current(&view(std::slice::from_ref(&first))).0.unwrap().token(SubscriptionId(1), 1, 0);
        assert!(other.current(&view(std::slice::from_ref(&first))).0.is_none());
        let both = view(&[first, ring.generate(&env, 0)]);
        assert_eq!(ring.verify(&both, &token, SubscriptionId(1), 0), Ok(1));
        assert_eq!(published(&both)["keys"].as_array().map(Vec::len), Some(2));
    }
}
