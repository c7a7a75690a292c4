//! Verifies JWTs. Pure.
//!
//! The library checks only the signature: it rejects the `Ed25519` algorithm name and reads the system clock.

use crate::algorithm;
use crate::claims::Claims;
use crate::grant::{Denial, Grant, Holder};
use crate::jwks::JwksSource;
use crate::key::Key;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use headwater_node_metadata::sha256;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};
use std::sync::Arc;

const MAX_BYTES: usize = 16 << 10;
/// The issuer's clock may be this far ahead.
const NOT_BEFORE_LEEWAY_MS: u64 = 60_000;

/// No key of the set verifies the signature.
pub(crate) const UNKNOWN_KEY: Denial =
    Denial::invalid("the JWT is not signed by a key of the configured issuer");

/// The issuer whose JWTs are accepted.
#[derive(Clone, Debug)]
pub struct JwtOptions {
    /// Its public keys.
    pub jwks: JwksSource,
    /// The required `iss`.
    pub issuer: String,
    /// The required `aud`, or `client_id` if there is no `aud`.
    pub audience: String,
    /// The name of the claim that holds the scope.
    pub scope_claim: String,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that a verifier must understand.
    crit: Option<IgnoredAny>,
    /// Present if the token is encrypted.
    enc: Option<IgnoredAny>,
}

/// Checks everything except expiry. The grant has no limiter yet.
pub(crate) fn verify(
    text: &str,
    keys: &[Arc<Key>],
    options: &JwtOptions,
    now_ms: u64,
) -> Result<Grant, Denial> {
    if text.len() > MAX_BYTES {
        return Err(Denial::invalid("the JWT is longer than 16 KiB"));
    }
    let (key, payload) = signed_payload(text, keys)?;
    let invalid = |cause| Denial::Invalid(format!("invalid JWT claims: {cause}").into());
    let claims = Claims::parse(&payload, options).map_err(invalid)?;
    if claims.nbf.is_some_and(|at| millis(at) > now_ms + NOT_BEFORE_LEEWAY_MS) {
        return Err(Denial::invalid("the JWT is not valid yet"));
    }
    let scope = claims.scope(&options.scope_claim);
    let scope = scope.map_err(|cause| {
        Denial::Invalid(format!("invalid `{}` claim: {cause}", options.scope_claim).into())
    })?;
    let subject = sha256(claims.sub.map_or_else(|| text.to_owned(), |sub| sub.to_string()).as_bytes());
    Ok(Grant {
        holder: Holder::Subject(u64::from_le_bytes(std::array::from_fn(|at| subject.0[at]))),
        scope,
        expires_ms: millis(claims.exp),
        key: Some(Arc::downgrade(key)),
        app_token: None,
        limiter: None,
    })
}

/// Returns the key that signed a JWT, and the JSON of its claims.
fn signed_payload<'k>(text: &str, keys: &'k [Arc<Key>]) -> Result<(&'k Arc<Key>, Vec<u8>), Denial> {
    let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).map_err(|_| Denial::UNKNOWN);
    let (message, signature) = text.rsplit_once('.').ok_or(Denial::UNKNOWN)?;
    let (header, payload) = message.split_once('.').ok_or(Denial::UNKNOWN)?;
    let header: Header = serde_json::from_slice(&decode(header)?).map_err(|_| Denial::UNKNOWN)?;
    if header.enc.is_some() {
        return Err(Denial::invalid("the token is encrypted: request a signed JWT for this audience"));
    }
    if header.crit.is_some() {
        return Err(Denial::invalid("the JWT has a `crit` header, which is not supported"));
    }
    let Some(algorithm) = algorithm::parse(&header.alg) else {
        let name: String = header.alg.chars().take(32).collect();
        let message = format!("the JWT's algorithm {name:?} is not supported: use {}", algorithm::SUPPORTED);
        return Err(Denial::Invalid(message.into()));
    };
    let has_signed = |key: &&Arc<Key>| {
        key.matches(algorithm, header.kid.as_deref())
            && jsonwebtoken::crypto::verify(signature, message.as_bytes(), &key.decoding, algorithm)
                .unwrap_or(false)
    };
    Ok((keys.iter().find(has_signed).ok_or(UNKNOWN_KEY)?, decode(payload)?))
}

/// The claims of a text that has the form of a JWT. Anyone can write them.
pub(crate) fn unverified_claims(text: &str) -> Option<Map<String, Value>> {
    let payload = text.split('.').nth(1).filter(|payload| payload.len() <= MAX_BYTES)?;
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
}

/// The subject of a JWT, or else its id.
pub(crate) fn name(claims: &Map<String, Value>) -> Option<String> {
    match claims.get("sub").or(claims.get("jti"))? {
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

fn millis(seconds: f64) -> u64 {
    (seconds * 1000.0) as u64
}
