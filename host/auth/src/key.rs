//! Parses the public keys of the JWT issuer (RFC 7517). Pure.

use crate::algorithm;
use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use headwater_node_protocol::json::strip_bom;
use jsonwebtoken::jwk::{Jwk, ThumbprintHash};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;
use serde_json::{Value, json};
use std::ops::RangeInclusive;

/// The sizes of an RSA modulus that can be verified.
const MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;
/// The most characters of the issuer's text that a message quotes.
const MAX_QUOTED: usize = 200;

/// What a key set document lists.
#[derive(Default)]
pub(crate) struct KeySet {
    pub keys: Vec<Key>,
    /// Names each key that cannot be used, with the cause.
    pub skipped: Vec<String>,
}

impl KeySet {
    /// Fails only if the document is no key set. One without usable keys is valid.
    pub(crate) fn parse(bytes: &[u8]) -> Result<KeySet> {
        const EXPECTED: &str = r#"expected a JSON Web Key Set in UTF-8, such as {"keys": [...]}"#;
        let document: Value = serde_json::from_slice(strip_bom(bytes)).context(EXPECTED)?;
        let listed: &[Value] = match (document.get("keys"), document["jwks_uri"].as_str()) {
            (Some(Value::Array(listed)), _) => listed,
            // Go encodes an empty list this way.
            (Some(Value::Null), _) => &[],
            (_, Some(url)) => bail!("it is an OpenID configuration: use its `jwks_uri`, {url:?}"),
            (_, None) => bail!(EXPECTED),
        };

        let mut set = KeySet::default();
        for (number, value) in (1..).zip(listed) {
            match Key::parse(value) {
                Ok(key) => set.keys.push(key),
                Err(cause) => {
                    let name = value.get("kid").map_or_else(|| format!("number {number}"), quote);
                    set.skipped.push(format!("key {name}: {cause:#}"));
                }
            }
        }
        Ok(set)
    }
}

/// A public key of the issuer.
pub(crate) struct Key {
    pub jwk: Jwk,
    pub decoding: DecodingKey,
}

impl Key {
    /// Fails unless it is a public signature key of a supported type.
    fn parse(value: &Value) -> Result<Key> {
        let purpose = &value["use"];
        ensure!(purpose.is_null() || purpose == "sig", "its `use` is {}, not \"sig\"", quote(purpose));

        let mut key_algorithm = None;
        if let Some(name) = value["alg"].as_str() {
            let unsupported =
                || format!("its `alg` is {}, not {}", quote(&value["alg"]), algorithm::SUPPORTED);
            key_algorithm = Some(algorithm::parse(name).with_context(unsupported)?.into());
        }

        let mut jwk = Jwk::deserialize(&normalize(value)?).ok().context("it is malformed")?;
        jwk.common.key_algorithm = key_algorithm;
        let decoding = DecodingKey::from_jwk(&jwk).ok().context("it is malformed")?;
        Ok(Key { jwk, decoding })
    }

    /// Identifies the key material, whatever its id or its place in the set (RFC 7638).
    pub(crate) fn thumbprint(&self) -> String {
        self.jwk.thumbprint(ThumbprintHash::SHA256).unwrap_or_else(|_| json!(self.jwk.algorithm).to_string())
    }

    /// Whether it may have signed a JWT with this algorithm and key id.
    pub(crate) fn matches(&self, algorithm: Algorithm, id: Option<&str>) -> bool {
        let common = &self.jwk.common;
        self.decoding.family() == algorithm.family()
            && common.key_algorithm.is_none_or(|own| own == algorithm.into())
            && id.zip(common.key_id.as_deref()).is_none_or(|(id, own)| id == own)
    }
}

/// Encodes the key material as RFC 7518 requires. Issuers add padding or a sign byte, or drop leading zeros.
fn normalize(key: &Value) -> Result<Value> {
    let members = match (key["kty"].as_str(), key["crv"].as_str()) {
        (Some("RSA"), _) => {
            let modulus = integer(key, "n")?;
            ensure!(MODULUS_BYTES.contains(&modulus.len()), "an RSA key must have 2048 to 8192 bits");
            vec![("n", modulus), ("e", integer(key, "e")?)]
        }
        (Some("EC"), Some("P-256")) => vec![("x", fixed(key, "x", 32)?), ("y", fixed(key, "y", 32)?)],
        (Some("EC"), Some("P-384")) => vec![("x", fixed(key, "x", 48)?), ("y", fixed(key, "y", 48)?)],
        (Some("OKP"), Some("Ed25519")) => vec![("x", fixed(key, "x", 32)?)],
        (_, Some(_)) => bail!("its curve {} is not supported", quote(&key["crv"])),
        // That includes symmetric keys, with which anyone who can read the set could sign.
        (_, None) => bail!("its type {} is not supported", quote(&key["kty"])),
    };

    let mut normalized = key.clone();
    for (name, bytes) in members {
        normalized[name] = URL_SAFE_NO_PAD.encode(bytes).into();
    }
    Ok(normalized)
}

/// Decodes a member in either base64 alphabet, and drops its leading zeros.
fn integer(key: &Value, name: &str) -> Result<Vec<u8>> {
    let text = key[name].as_str().with_context(|| format!("it has no `{name}`"))?;
    let text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
    let bytes = URL_SAFE_NO_PAD.decode(text).ok().with_context(|| format!("its `{name}` is not base64"))?;
    Ok(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// Like [`integer`], with as many leading zeros as make it `length` bytes long.
fn fixed(key: &Value, name: &str, length: usize) -> Result<Vec<u8>> {
    let digits = integer(key, name)?;
    let zeros = length.checked_sub(digits.len()).with_context(|| format!("its `{name}` is too long"))?;
    Ok([vec![0; zeros], digits].concat())
}

fn quote(value: &Value) -> String {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    format!("{:?}", String::from_iter(text.chars().take(MAX_QUOTED)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(document: Value) -> Result<KeySet> {
        KeySet::parse(format!("\u{feff}{document}").as_bytes())
    }

    #[test]
    fn each_skipped_key_is_named() {
        let x = URL_SAFE_NO_PAD.encode([1; 32]);
        let usable = json!({ "kty": "OKP", "crv": "Ed25519", "x": x });
        for (key, expected) in [
            (json!({ "kid": "a\n", "kty": "oct", "k": "AAAA" }), r#"key "a\n": its type "oct""#),
            (json!({ "kid": "b", "kty": "RSA", "use": "enc" }), r#"key "b": its `use` is "enc""#),
            (json!({ "kty": "RSA", "n": "AQAB", "e": "AQAB" }), "key number 2: an RSA key must have 2048"),
            (json!({ "kty": "EC", "crv": "P-521", "alg": "ES512" }), r#"its `alg` is "ES512""#),
            (json!({ "kty": "OKP", "crv": "X25519", "x": x }), r#"its curve "X25519""#),
            (json!({ "kty": "EC", "crv": "P-256", "x": x }), "it has no `y`"),
            (json!({ "kty": "OKP", "crv": "Ed25519", "x": "?" }), "its `x` is not base64"),
            (json!(7), "key number 2"),
        ] {
            let set = parse(json!({ "keys": [usable, key] })).unwrap();
            assert_eq!((set.keys.len(), set.skipped.len()), (1, 1), "{key}");
            assert!(set.skipped[0].contains(expected), "{:?}", set.skipped);
        }
    }

    #[test]
    fn only_a_key_set_can_be_empty() {
        for keys in [json!([]), Value::Null] {
            assert!(parse(json!({ "keys": keys })).unwrap().keys.is_empty());
        }
        for document in [json!({}), json!([]), json!({ "error": "busy" }), json!({ "keys": "none" })] {
            assert!(parse(document).is_err());
        }

        let error = parse(json!({ "jwks_uri": "https://app.example/keys" })).err().unwrap();
        assert!(error.to_string().contains("https://app.example/keys"), "{error}");
    }

    #[test]
    fn a_coordinate_gets_the_length_of_its_curve() {
        let thumbprint = |x: &[u8]| {
            let x = URL_SAFE_NO_PAD.encode(x);
            Key::parse(&json!({ "kty": "EC", "crv": "P-256", "x": x, "y": x })).unwrap().thumbprint()
        };
        let exact = [&[0][..], &[0xff; 31]].concat();
        assert_eq!(fixed(&json!({ "x": URL_SAFE_NO_PAD.encode(&exact[1..]) }), "x", 32).unwrap(), exact);
        assert_eq!(thumbprint(&exact[1..]), thumbprint(&exact));
        assert_eq!(thumbprint(&[&[0], &exact[..]].concat()), thumbprint(&exact));
    }
}
