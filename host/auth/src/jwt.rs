//! Verifies JWTs and reads their scope. Pure.

use crate::grant::{Denial, Grant, Holder};
use crate::jwks::{JwksSource, Key};
use crate::scope::Scope;
use headwater_metadata::sha256;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Header, Validation};
use serde::Deserialize;
use std::sync::Arc;

const MAX_BYTES: usize = 16 << 10;
/// The issuer's clock may be this far ahead.
const NOT_BEFORE_LEEWAY_MS: u64 = 60_000;

/// No key of the set verifies the signature.
pub const UNKNOWN_KEY: Denial = Denial::invalid("the JWT is not signed by a key of the configured issuer");

/// The issuer whose JWTs are accepted.
#[derive(Clone, Debug)]
pub struct JwtOptions {
    /// Its public keys.
    pub jwks: JwksSource,
    /// The required `iss`.
    pub issuer: String,
    /// The required `aud`.
    pub audience: String,
}

/// Times are in seconds and may have a fraction.
#[derive(Deserialize)]
struct Claims {
    exp: f64,
    nbf: Option<f64>,
    sub: Option<serde_json::Value>,
    headwater: Option<ScopeClaim>,
}

/// An unknown field may be meant as a restriction, so it is not ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ScopeClaim {
    prefixes: Vec<String>,
    allow: Vec<String>,
}

/// Checks everything except expiry. The grant has no limiter yet.
pub fn verify(text: &str, keys: &[Arc<Key>], options: &JwtOptions, now_ms: u64) -> Result<Grant, Denial> {
    if text.len() > MAX_BYTES {
        return Err(Denial::invalid("the JWT is longer than 16 KiB"));
    }
    let header = jsonwebtoken::decode_header(text).map_err(|_| Denial::UNKNOWN)?;
    if header.alg.family() == AlgorithmFamily::Hmac {
        return Err(Denial::invalid("the JWT must be signed with an RSA, EC or Ed25519 key"));
    }
    let (key, claims) = decode(text, &header, keys, options)?;
    if claims.nbf.is_some_and(|at| millis(at) > now_ms + NOT_BEFORE_LEEWAY_MS) {
        return Err(Denial::invalid("the JWT is not valid yet"));
    }
    let scope = claims.headwater.map(|claim| Scope::parse(&claim.prefixes, &claim.allow)).transpose();
    let scope =
        scope.map_err(|error| Denial::Invalid(format!("invalid `headwater` claim: {error}").into()))?;
    let subject = sha256(claims.sub.map_or_else(|| text.to_owned(), |sub| sub.to_string()).as_bytes());
    Ok(Grant {
        holder: Holder::Subject(u64::from_le_bytes(std::array::from_fn(|at| subject.0[at]))),
        scope: scope.unwrap_or_default(),
        expires_ms: millis(claims.exp),
        key: Some(Arc::downgrade(key)),
        limiter: None,
    })
}

fn decode<'k>(
    text: &str,
    header: &Header,
    keys: &'k [Arc<Key>],
    options: &JwtOptions,
) -> Result<(&'k Arc<Key>, Claims), Denial> {
    let mut validation = Validation::new(header.alg);
    validation.set_issuer(&[&options.issuer]);
    validation.set_audience(&[&options.audience]);
    validation.set_required_spec_claims(&["exp", "iss", "aud"]);
    // The library would read the system clock.
    validation.validate_exp = false;
    for key in keys.iter().filter(|key| key.matches(header)) {
        let error = match jsonwebtoken::decode::<Claims>(text, &key.decoding, &validation) {
            Ok(data) => return Ok((key, data.claims)),
            Err(error) => error,
        };
        let cause = match error.kind() {
            ErrorKind::InvalidIssuer => "`iss` differs from --jwt-issuer".to_owned(),
            ErrorKind::InvalidAudience => "`aud` differs from --jwt-audience".to_owned(),
            ErrorKind::MissingRequiredClaim(name) => format!("`{name}` is missing"),
            ErrorKind::InvalidClaimFormat(name) => format!("`{name}` has the wrong type"),
            ErrorKind::Json(error) => error.to_string(),
            _ => continue,
        };
        return Err(Denial::Invalid(format!("invalid JWT claims: {cause}").into()));
    }
    Err(UNKNOWN_KEY)
}

fn millis(seconds: f64) -> u64 {
    (seconds * 1000.0) as u64
}
