//! JWTs and key sets in the shapes that common issuers document.

use crate::Permission::{Append, Read};
use crate::jwks::JwksSource;
use crate::jwt::{self, JwtOptions};
use crate::key::KeySet;
use crate::{Denial, Grant};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD as BASE64};
use serde_json::{Value, json};
use std::sync::Arc;

fn merge(mut base: Value, changes: Value) -> Value {
    base.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    base
}

fn scope() -> Value {
    json!({ "prefixes": ["/a/"], "allow": ["read"] })
}

/// Verifies a JWT of the issuer `app` for the audience `streams`.
fn verify(
    keys: Value,
    header: Value,
    claims: Value,
    claim: &str,
    sign: impl Fn(&[u8]) -> Vec<u8>,
) -> Result<Grant, Denial> {
    let keys = KeySet::parse(json!({ "keys": keys }).to_string().as_bytes()).unwrap().keys;
    let claims = merge(json!({ "iss": "app", "sub": "user", "exp": 2 }), claims);
    let message = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let text = format!("{message}.{}", BASE64.encode(sign(message.as_bytes())));
    let issuer = "app".to_owned();
    let audience = "streams".to_owned();
    let scope_claim = claim.to_owned();
    let options = JwtOptions { jwks: JwksSource::File("keys".into()), issuer, audience, scope_claim };
    jwt::verify(&text, &Vec::from_iter(keys.into_iter().map(Arc::new)), &options, 0)
}

fn verify_ed25519(key_algorithm: &str, header: Value, claims: Value, claim: &str) -> Result<Grant, Denial> {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
    let key = json!({
        "kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(pair.public_key()),
        "alg": key_algorithm, "key_ops": ["verify"], "ext": true,
    });
    verify(json!([key]), header, claims, claim, |message| pair.sign(message).as_ref().to_vec())
}

fn with_claims(claims: Value, claim: &str) -> Result<Grant, Denial> {
    verify_ed25519("EdDSA", json!({ "alg": "EdDSA" }), claims, claim)
}

#[test]
fn tokens_of_hosted_issuers_are_accepted() {
    let pair = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
    let public = pair.public_key();
    let n = public.modulus().big_endian_without_leading_zero().to_vec();
    let e = public.exponent();
    let key = json!({ "kty": "RSA", "n": BASE64.encode(n), "e": BASE64.encode(e.big_endian_without_leading_zero()) });
    let keys = json!([
        // Keycloak also lists its encryption key. Entra's keys have no `alg`.
        merge(key.clone(), json!({ "kid": "encryption", "use": "enc", "alg": "RSA-OAEP" })),
        merge(key.clone(), json!({ "kid": "usual", "use": "sig", "alg": "RS256", "x5c": ["AA=="] })),
        merge(key, json!({ "kid": "entra", "use": "sig", "x5t": "AA", "issuer": "app" })),
    ]);

    let sign = |message: &[u8]| {
        let mut signature = vec![0; pair.public_modulus_len()];
        pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature).unwrap();
        signature
    };

    let entry = "headwater:read:/a/";
    let text = scope().to_string();
    let namespaced = "https://app.example/streams";
    let keycloak = json!({ "aud": ["streams", "account"], "azp": "web", "typ": "Bearer" });
    let auth0 = json!({ "aud": ["streams", "https://app.example/userinfo"], "client_id": "web" });
    let cognito = json!({ "client_id": "streams", "token_use": "access" });
    let entra = json!({ "aud": "streams", "azp": "web", "nbf": 0, "ver": "2.0" });

    for (id, claims, name, value) in [
        ("usual", &keycloak, "headwater", scope()),
        ("usual", &keycloak, "scope", json!(format!("openid {entry} email"))),
        ("usual", &auth0, namespaced, scope()),
        ("usual", &auth0, "permissions", json!(["read:users", entry])),
        ("usual", &cognito, "headwater", scope()),
        ("usual", &cognito, "cognito:groups", json!([entry])),
        ("entra", &entra, "headwater", json!(text)),
        ("entra", &entra, "roles", json!([entry])),
    ] {
        let header = json!({ "alg": "RS256", "typ": "at+jwt", "kid": id });
        let claims = merge(claims.clone(), json!({ name: value }));
        let grant = verify(keys.clone(), header, claims.clone(), name, sign).unwrap();
        let allowed = [(Read, "/a/x"), (Append, "/a/x"), (Read, "/b")]
            .map(|(it, name)| grant.require(it, name).is_ok());
        assert_eq!(allowed, [true, false, false], "{claims}");
    }
}

#[test]
fn both_names_of_ed25519_work_in_keys_and_tokens() {
    for key in ["EdDSA", "Ed25519"] {
        for token in ["EdDSA", "Ed25519"] {
            let result =
                verify_ed25519(key, json!({ "alg": token }), json!({ "aud": "streams" }), "headwater");
            assert_eq!(result.err(), None, "key {key}, token {token}");
        }
    }
}

#[test]
fn tokens_for_another_application_are_rejected() {
    for (claims, cause) in [
        (json!({ "client_id": "other" }), r#"`client_id` is "other""#),
        (json!({ "aud": "other", "client_id": "streams" }), r#"`aud` is "other""#),
        (json!({ "aud": [], "client_id": "streams" }), "`aud` is []"),
        (json!({ "aud": "account", "azp": "streams" }), r#"`aud` is "account""#),
        (json!({ "azp": "streams" }), "`aud` is missing"),
        (json!({ "aud": "streams", "iss": "app/" }), r#"`iss` is "app/""#),
    ] {
        let error = with_claims(claims, "headwater").err().unwrap().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn each_entry_of_the_configured_claim_has_its_own_permissions() {
    let claims = |roles: Value| json!({ "aud": "streams", "roles": roles, "scope": "headwater:read:/" });
    let roles = claims(json!(["headwater:read:/a:b/", "headwater:append,create:/c/"]));
    let requests = [(Read, "/a:b/x"), (Append, "/c/x"), (Append, "/a:b/x"), (Read, "/c/x")];
    for (claim, expected) in [("roles", [true, true, false, false]), ("headwater", [false; 4])] {
        let grant = with_claims(roles.clone(), claim).unwrap();
        assert_eq!(requests.map(|(permission, name)| grant.require(permission, name).is_ok()), expected);
    }
    let too_many = json!(vec!["headwater:read:/a"; 33]);
    for invalid in [
        json!("headwater:read"),
        json!("headwater:write:/"),
        json!("headwater:read:/a/.."),
        json!(7),
        too_many,
    ] {
        let error = with_claims(claims(invalid), "roles").err().unwrap().to_string();
        assert!(error.starts_with("invalid `roles` claim"), "{error}");
    }
}

#[test]
fn unsupported_tokens_are_named() {
    for (header, cause) in [
        (json!({ "alg": "ES512" }), r#""ES512" is not supported"#),
        (json!({ "alg": "HS256" }), r#""HS256" is not supported"#),
        (json!({ "alg": "none" }), r#""none" is not supported"#),
        (json!({ "alg": "dir", "enc": "A256GCM" }), "encrypted"),
        (json!({ "alg": "EdDSA", "crit": ["other"] }), "`crit`"),
    ] {
        let error = verify_ed25519("EdDSA", header, json!({ "aud": "streams" }), "headwater").err().unwrap();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[test]
fn a_key_may_have_a_leading_zero_or_padding() {
    let pair = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
    let modulus = pair.public_key().modulus().big_endian_without_leading_zero().to_vec();
    let signed = [&[0], &modulus[..]].concat();
    let sign = |message: &[u8]| {
        let mut signature = vec![0; pair.public_modulus_len()];
        pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature).unwrap();
        signature
    };

    for (n, e) in [
        (BASE64.encode(&signed), "AAEAAQ"),
        (URL_SAFE.encode(&modulus), "AQAB"),
        (STANDARD.encode(&signed), "AQAB"),
    ] {
        let keys = json!([{ "kty": "RSA", "n": n, "e": e }]);
        let result = verify(keys, json!({ "alg": "RS256" }), json!({ "aud": "streams" }), "headwater", sign);
        assert!(result.is_ok(), "{n}");
    }
}
