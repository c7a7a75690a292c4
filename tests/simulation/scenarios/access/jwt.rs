//! JWTs and signed URLs.

use super::{ENTRY, OWNER};
use crate::harness::issuer::{ISSUER_FLAGS, encode, jwt, key_set};
use crate::harness::{Cluster, NODES, machine, sleep_ms};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_node_env::sim::Offsets;
use serde_json::{Value, json};
use tokio::time::Instant;

fn with(mut claims: Value, name: &str, value: Value) -> Value {
    claims[name] = value;
    claims
}

impl Cluster {
    pub(super) fn publish_keys(&self, numbers: &[u8]) -> Result<()> {
        let set = key_set(numbers);
        NODES.into_iter().try_for_each(|node| self.write_file(node, "jwks", &set))
    }

    pub(super) async fn start_with_issuer(&mut self, flags: &[&'static str]) -> Result<()> {
        self.publish_keys(&[1])?;
        self.start_secured(&[&ISSUER_FLAGS, flags].concat()).await?;
        self.open_secured(&["/s"]).await.map(drop)
    }
}

#[test]
fn a_jwt_needs_the_issuers_signature_and_valid_claims() {
    scenario(async |cluster| {
        // The owner must keep its stream while it is partitioned.
        cluster.fast_failover = false;
        cluster.start_with_issuer(&[]).await?;
        let (claims, now) = (cluster.claims(600), cluster.now_secs());
        let changed = |name: &str, value: Value| jwt(&with(claims.clone(), name, value), 1);
        let scope = |prefix: &str, allow: &str| {
            changed("headwater", json!({ "prefixes": [prefix], "allow": [allow] }))
        };
        let (valid, other) = (jwt(&claims, 1), changed("sub", json!("two")));
        let signature = |text: &str| text.rsplit('.').next().unwrap_or_default().to_owned();
        let unsigned = encode(&json!({ "alg": "none" }), &claims, 1);
        for (what, token, status) in [
            ("valid", valid.clone(), 204),
            ("no key id", encode(&json!({ "alg": "EdDSA" }), &claims, 1), 204),
            ("several audiences", changed("aud", json!(["other", "streams"])), 204),
            ("fractional expiry", changed("exp", json!(now as f64 + 60.5)), 204),
            ("issuer's clock ahead", changed("nbf", json!(now + 30)), 204),
            ("cached signature", other.replace(&signature(&other), &signature(&valid)), 401),
            ("unknown key", jwt(&claims, 2), 401),
            ("wrong key", encode(&json!({ "alg": "EdDSA", "kid": "1" }), &claims, 2), 401),
            ("unsigned", unsigned.replace(&signature(&unsigned), ""), 401),
            ("symmetric", encode(&json!({ "alg": "HS256", "kid": "1" }), &claims, 1), 401),
            ("other issuer", changed("iss", json!("other")), 401),
            ("no issuer", changed("iss", Value::Null), 401),
            ("other audience", changed("aud", json!("other")), 401),
            ("no audience", changed("aud", Value::Null), 401),
            ("expired", changed("exp", json!(now - 1)), 401),
            ("no expiry", changed("exp", Value::Null), 401),
            ("not valid yet", changed("nbf", json!(now + 300)), 401),
            ("too long", changed("padding", json!("x".repeat(16 << 10))), 401),
            ("dot segment", scope("/users/..", "append"), 401),
            ("unknown permission", scope("/s", "write"), 401),
            ("no scope", changed("headwater", Value::Null), 403),
            ("other prefix", scope("/t", "append"), 403),
            ("other permission", scope("/s", "read"), 403),
        ] {
            cluster.call(ENTRY, &token, "POST", "/s", "x").await?.expect(status).context(what)?;
        }

        // A JWT needs no metadata.
        cluster.isolate(OWNER);
        sleep_ms(10_000).await;
        cluster.call(OWNER, &valid, "POST", "/s", "x").await?.expect(204)?;
        Ok(())
    });
}

#[test]
fn a_flag_selects_the_claim_that_holds_the_scope() {
    scenario(async |cluster| {
        cluster.start_with_issuer(&["--jwt-scope-claim", "roles"]).await?;
        let token = jwt(&with(cluster.claims(600), "roles", json!(["headwater:read:/s"])), 1);
        cluster.call(ENTRY, &token, "GET", "/s", "").await?.expect(200)?;
        cluster.call(ENTRY, &token, "POST", "/s", "x").await?.expect(403)?;
        Ok(())
    });
}

#[test]
fn keys_rotate_and_expiry_ends_live_reads() {
    scenario(async |cluster| {
        cluster.start_with_issuer(&[]).await?;
        let (old, new) = (jwt(&cluster.claims(3600), 1), jwt(&cluster.claims(3600), 2));
        let expect = async |statuses: [(&String, u16); 2]| {
            sleep_ms(5_000).await;
            for (token, status) in statuses {
                cluster.call(ENTRY, token, "GET", "/s", "").await?.expect(status)?;
            }
            anyhow::Ok(())
        };
        expect([(&new, 401), (&old, 200)]).await?;
        NODES.into_iter().try_for_each(|node| cluster.write_file(node, "jwks", "{"))?;
        expect([(&new, 401), (&old, 200)]).await?;
        ensure!(cluster.parts(ENTRY).frontend.auth_counters().jwks_failures == 1);
        cluster.publish_keys(&[2])?;
        expect([(&new, 200), (&old, 401)]).await?;

        let expiry = Instant::now() + std::time::Duration::from_millis(8_990);
        let token = jwt(&cluster.claims(10), 2);
        cluster.check_live_reads_end(&[OWNER, ENTRY], &token, 204, async || Ok(expiry)).await
    });
}

#[test]
fn a_set_without_usable_keys_ends_all_jwts() {
    scenario(async |cluster| {
        cluster.start_with_issuer(&[]).await?;
        let token = jwt(&cluster.claims(3600), 1);
        for set in [r#"{"keys":[]}"#, r#"{"keys":[{"kty":"oct","k":"AAAA"}]}"#] {
            cluster.call(ENTRY, &token, "GET", "/s", "").await?.expect(200)?;

            NODES.into_iter().try_for_each(|node| cluster.write_file(node, "jwks", set))?;
            sleep_ms(310_000).await;
            for node in NODES {
                cluster.call(node, &token, "GET", "/s", "").await?.expect(401)?;
                ensure!(cluster.parts(node).frontend.auth_counters().jwks_failures == 0);
            }

            cluster.publish_keys(&[1])?;
            sleep_ms(5_000).await;
        }
        cluster.call(ENTRY, &token, "GET", "/s", "").await?.expect(200).map(drop)
    });
}

#[test]
fn a_long_poll_ends_with_its_offset_when_the_jwt_expires() {
    scenario(async |cluster| {
        // The owner must keep its stream while it is paused.
        cluster.fast_failover = false;
        cluster.start_with_issuer(&[]).await?;
        let valid = jwt(&cluster.claims(600), 1);
        let head = cluster.call(OWNER, &valid, "HEAD", "/s", "").await?.expect(200)?;
        let tail = head.header("stream-next-offset").context("no offset")?;
        for (node, offset, owner_hangs) in [(OWNER, "now", false), (ENTRY, "now", false), (ENTRY, tail, true)]
        {
            // The forwarding node then has to respond without a confirmed tail.
            if owner_hangs {
                cluster.pause(OWNER);
            }
            let (token, start) = (jwt(&cluster.claims(3), 1), Instant::now());
            let target = format!("/s?live=long-poll&offset={offset}");
            let response = cluster.call(node, &token, "GET", &target, "").await?.expect(204)?;
            ensure!(start.elapsed().as_secs() < 3 + 5, "ended after {:?}", start.elapsed());
            ensure!(response.header("stream-next-offset") == Some(tail), "{}", response.describe());
            ensure!(response.header("stream-cursor").is_some(), "{}", response.describe());
            ensure!(response.header("stream-up-to-date").is_none() == owner_hangs);
            cluster.call(node, &token, "GET", &target, "").await?.expect(401)?;
        }
        Ok(())
    });
}

#[test]
fn jwts_of_one_subject_and_their_urls_share_a_rate_limit() {
    scenario(async |cluster| {
        cluster.start_with_issuer(&["--token-request-rate", "3"]).await?;
        let (first, second) = (jwt(&cluster.claims(600), 1), jwt(&cluster.claims(601), 1));
        let signed = cluster.sign(OWNER, &first, "/s", 60).await?;
        sleep_ms(1_000).await;
        for (token, target, status) in [
            (&*first, "/s", 200),
            (&*second, "/s", 200),
            ("", &*signed, 200),
            (&*second, "/s", 429),
            ("", &*signed, 429),
        ] {
            cluster.call(OWNER, token, "GET", target, "").await?.expect(status)?;
        }
        let other = jwt(&with(cluster.claims(600), "sub", json!("two")), 1);
        cluster.call(OWNER, &other, "GET", "/s", "").await?.expect(200)?;
        Ok(())
    });
}

#[test]
fn an_append_only_jwt_cannot_close_a_stream() {
    scenario(async |cluster| {
        cluster.start_with_issuer(&[]).await?;
        let object = json!({ "prefixes": ["/s"], "allow": ["append-only"] });
        for scope in [object, json!(["headwater:append-only:/s", "headwater:append:/other"])] {
            let token = jwt(&with(cluster.claims(600), "headwater", scope), 1);
            cluster.call(ENTRY, &token, "POST", "/s", "more").await?.expect(204)?;
            cluster.call_closing(ENTRY, &token, "POST", "/s", "last").await?.expect(403)?;
        }
        Ok(())
    });
}

#[test]
fn a_signed_url_reads_one_stream_for_a_short_time() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let token = cluster.open_secured(&["/s", "/s/below"]).await?.text;
        let signed = cluster.sign(3, &token, "/%73", 10).await?;
        let query = signed.strip_prefix("/s").context("not canonical")?;
        let read = cluster.call(OWNER, "", "GET", &format!("{signed}&offset=-1"), "").await?.expect(200)?;
        ensure!(read.header("cache-control") == Some("private, no-cache"), "{}", read.describe());
        let history = format!("{signed}&since=1970-01-01T00:00:00Z");
        let read = cluster.call(OWNER, "", "GET", &history, "").await?.expect(200)?;
        ensure!(read.header("stream-offset").is_some(), "{}", read.describe());
        cluster.call(ENTRY, "", "HEAD", &signed, "").await?.expect(307)?;
        for (method, path) in [
            ("GET", "/s/below"),
            ("POST", "/s"),
            ("PUT", "/s"),
            ("DELETE", "/s"),
            ("POST", "/s/__ds/signed-urls"),
        ] {
            cluster.call(OWNER, "", method, &format!("{path}{query}"), "").await?.expect(401)?;
        }
        for body in
            ["", r#"{"stream":"s"}"#, r#"{"stream":"/s","expires_in":3601}"#, r#"{"stream":"/s","ttl":1}"#]
        {
            cluster.call(OWNER, &token, "POST", "/__ds/signed-urls", body).await?.expect(400)?;
        }
        sleep_ms(10_000).await;
        cluster.call(OWNER, "", "GET", &signed, "").await?.expect(401)?;

        // A URL that was signed just before the daily key rotation stays valid.
        let set_clocks = |minutes: i64| {
            let offsets = || Offsets { wall_ms: minutes * 60_000, ..Offsets::default() };
            NODES.into_iter().for_each(|node| cluster.world.set_offsets(&machine(node), offsets()));
        };
        set_clocks(24 * 60 - 10);
        let before = cluster.sign(3, &token, "/s", 3600).await?;
        set_clocks(24 * 60 + 10);
        let after = cluster.sign(3, &token, "/s", 3600).await?;
        ensure!(before.contains("signature=1.") && after.contains("signature=2."));
        for signed in [before, after] {
            cluster.call(OWNER, "", "GET", &signed, "").await?.expect(200)?;
        }
        Ok(())
    });
}
