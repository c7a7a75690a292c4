//! The signature algorithms of JWTs and their keys.

use jsonwebtoken::{Algorithm, AlgorithmFamily};

/// The accepted algorithms, for messages.
pub(crate) const SUPPORTED: &str = "RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA or Ed25519";

/// Parses an `alg` value. Rejects symmetric algorithms: anyone who can read the key set could sign with them.
pub(crate) fn parse(name: &str) -> Option<Algorithm> {
    // RFC 9864 names the curve, and WebCrypto exports keys that way.
    let name = if name == "Ed25519" { "EdDSA" } else { name };
    name.parse().ok().filter(|algorithm: &Algorithm| algorithm.family() != AlgorithmFamily::Hmac)
}
