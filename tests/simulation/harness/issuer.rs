//! An issuer of JWTs, whose keys are known by their numbers.

use super::{Cluster, Container, machine, url};
use anyhow::Result;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};
use std::path::Path;

const KEY_FILE: &str = "/etc/jwks";
pub const ISSUER_FLAGS: [&str; 6] = ["--jwks", KEY_FILE, "--jwt-issuer", "app", "--jwt-audience", "streams"];

fn key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).expect("any seed is valid")
}

pub fn encode(header: &Value, claims: &Value, number: u8) -> String {
    let signed = format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
    format!("{signed}.{}", BASE64.encode(key(number).sign(signed.as_bytes())))
}

pub fn jwt(claims: &Value, number: u8) -> String {
    encode(&json!({ "alg": "EdDSA", "kid": number.to_string() }), claims, number)
}

pub fn key_set(numbers: &[u8]) -> String {
    let jwk = |number: &u8| {
        let public = BASE64.encode(key(*number).public_key());
        json!({ "kty": "OKP", "crv": "Ed25519", "kid": number.to_string(), "x": public })
    };
    json!({ "keys": numbers.iter().map(jwk).collect::<Vec<_>>() }).to_string()
}

impl Cluster {
    pub fn now_secs(&self) -> u64 {
        self.world.env("client").now_ms() / 1000
    }

    pub fn claims(&self, lifetime: u64) -> Value {
        let scope = json!({ "prefixes": ["/s"], "allow": ["read", "append"] });
        json!({ "iss": "app", "aud": "streams", "sub": "one", "exp": self.now_secs() + lifetime, "headwater": scope })
    }

    /// Replaces the `--jwks` file of a container.
    pub fn write_keys(&self, host: u64, set: &str) {
        self.world.disk(&machine(host)).damage(Path::new(KEY_FILE), |bytes| *bytes = set.into());
    }

    /// Like [`Cluster::deploy`], for a container that requires JWTs.
    pub async fn deploy_with_keys(&mut self, host: u64, set: &str) -> Result<Container> {
        let flags = self.flags.clone();
        self.flags = [&["--auth", "required"], &ISSUER_FLAGS[..]].concat();
        let mut container = self.new_container(host);
        self.flags = flags;

        self.world.disk(&machine(host)).restore([(KEY_FILE.into(), set.into())].into());
        container.ready(self).await?;
        Ok(container)
    }

    /// Reads `/s` with a JWT of this key, and checks the status.
    pub async fn expect_for_key(&self, host: u64, number: u8, status: u16) -> Result<()> {
        let bearer = format!("Bearer {}", jwt(&self.claims(600), number));
        let response = self.client().get(url(host, "/s")).header("authorization", &bearer).send().await?;
        response.expect(status).map(drop)
    }
}
