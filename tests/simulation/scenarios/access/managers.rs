//! What a token with `manage` can see and change. `routes.rs` tries it on every route.

use super::{ADMIN_TOKEN, ENTRY, OWNER, Token};
use crate::harness::Cluster;
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::Response;
use serde_json::{Value, json};

impl Cluster {
    pub(super) async fn post_admin(&self, token: &str, resource: &str, body: Value) -> Result<Response> {
        self.call_admin(ENTRY, token, "POST", &format!("/admin/{resource}"), &body.to_string()).await
    }

    /// The ids of the tokens that `viewer` sees.
    async fn visible_tokens(&self, viewer: &Token) -> Result<Vec<String>> {
        let list =
            self.call_admin(ENTRY, &viewer.text, "GET", "/admin/tokens", "").await?.expect(200)?.json()?;
        let tokens = list["tokens"].as_array().context("no tokens")?;
        Ok(tokens.iter().filter_map(|token| token["id"].as_str().map(str::to_owned)).collect())
    }
}

fn with(mut request: Value, name: &str, value: Value) -> Value {
    request[name] = value;
    request
}

#[test]
fn a_manager_sees_nothing_outside_its_prefixes() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        cluster.open_secured(&["/a-secret/s", "/t/mine/s", "/t-secret/s", "/z-secret/s"]).await?;
        for prefix in ["/a-secret/", "/t/mine/", "/t/other/", "/t-secret/", "/z-secret/"] {
            for (resource, body) in [
                ("quotas", json!({ "prefix": prefix, "streams": 9 })),
                ("defaults", json!({ "prefix": prefix, "ttl": "1d" })),
                ("labels", json!({ "prefix": prefix, "set": { "plan": "pro" } })),
                ("holds", json!({ "prefix": prefix })),
                ("tokens", json!({ "prefixes": [prefix], "allow": ["read"] })),
            ] {
                cluster.post_admin(ADMIN_TOKEN, resource, body).await?.expect(200)?;
            }
        }
        let shared = json!({ "prefixes": ["/t/mine/", "/z-secret/"], "allow": ["read"] });
        cluster.create_token(OWNER, shared).await?;

        let manager = cluster.token("/t/", &["manage", "read"]).await?.text;
        for (method, path) in [
            ("GET", "/admin/quotas"),
            ("GET", "/admin/defaults"),
            ("GET", "/admin/holds"),
            ("GET", "/admin/tokens"),
            ("GET", "/admin/labels?prefix=/t"),
            ("GET", "/admin/labels?prefix=/t/&after=/a/"),
            ("GET", "/admin/usage?prefix=/t"),
            ("GET", "/admin/usage?prefix=/t/&from=/a"),
            ("DELETE", "/admin/quotas?prefix=/t/other/"),
            ("DELETE", "/admin/defaults?prefix=/t/other/"),
        ] {
            let text = cluster.call_admin(ENTRY, &manager, method, path, "").await?.expect(200)?.text();
            ensure!(text.contains("/t/mine/") && !text.contains("secret"), "{method} {path}: {text}");
        }

        for path in [
            "/admin/usage",
            "/admin/labels",
            "/admin/usage?prefix=/t-secret",
            "/admin/streams/t/../z-secret/s",
        ] {
            cluster.call_admin(ENTRY, &manager, "GET", path, "").await?.expect(403)?;
        }
        let existing = cluster.call_admin(ENTRY, &manager, "GET", "/admin/streams/z-secret/s", "").await?;
        let missing = cluster.call_admin(ENTRY, &manager, "GET", "/admin/streams/z-secret/t", "").await?;
        ensure!(existing.expect(403)?.body == missing.body);
        Ok(())
    });
}

#[test]
fn a_manager_cannot_lift_the_limits_on_its_own_prefix() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let cap = json!({ "prefix": "/t/", "streams": 1 });
        cluster.post_admin(ADMIN_TOKEN, "quotas", cap).await?.expect(200)?;
        let manager = cluster.token("/t/", &["manage", "create"]).await?.text;

        for prefix in ["/t/", "/t", "/%74/", "/t//", "/"] {
            let quota = json!({ "prefix": prefix, "streams": 9 });
            cluster.post_admin(&manager, "quotas", quota).await?.expect(403).context(prefix)?;
            for dry_run in [false, true] {
                let labels =
                    json!({ "prefix": prefix, "remove": ["status"], "force": true, "dry_run": dry_run });
                cluster.post_admin(&manager, "labels", labels).await?.expect(403).context(prefix)?;
            }
        }
        cluster.call_admin(ENTRY, &manager, "DELETE", "/admin/quotas?prefix=/t/", "").await?.expect(403)?;

        // The guard and the handler must not read different prefixes.
        for (path, body) in [
            ("/admin/quotas", r#"{"prefix": "/u/", "prefix": "/t/a/", "streams": 9}"#),
            ("/admin/quotas", r#"["/t/a/", false, 9, 9, 9]"#),
            ("/admin/quotas?prefix=/t/a/", r#"{"streams": 9}"#),
            ("/admin/quotas", r#"{"prefix": "/t/../u/", "streams": 9}"#),
        ] {
            cluster.call_admin(ENTRY, &manager, "POST", path, body).await?.expect(400).context(body)?;
        }

        for (resource, body, status) in [
            ("quotas", json!({ "prefix": "/t/", "each": true, "streams": 9 }), 200),
            ("quotas", json!({ "prefix": "/t/a/", "streams": 9 }), 200),
            ("defaults", json!({ "prefix": "/t/", "ttl": "1d" }), 200),
            // This would also apply to the stream `/t`.
            ("defaults", json!({ "prefix": "/t", "ttl": "1d" }), 403),
            ("holds", json!({ "prefix": "/t/" }), 200),
        ] {
            cluster.post_admin(&manager, resource, body).await?.expect(status).context(resource)?;
        }
        cluster.call_admin(ENTRY, &manager, "DELETE", "/admin/holds?prefix=/t/", "").await?.expect(403)?;

        cluster.call(ENTRY, &manager, "PUT", "/t/a/1", "").await?.expect(201)?;
        let refusal = cluster.call(ENTRY, &manager, "PUT", "/t/a/2", "").await?.expect(403)?.text();
        ensure!(refusal.contains("quota-exceeded"), "{refusal}");
        Ok(())
    });
}

#[test]
fn a_manager_covers_only_tokens_that_permit_no_more() {
    scenario(async |cluster| {
        cluster.start_secured(&["--token-byte-rate", "1000"]).await?;
        let own = json!({
            "prefixes": ["/t/"], "allow": ["manage", "append", "read"], "request_rate": 100, "expires": "30d",
        });
        let manager = cluster.create_token(OWNER, own).await?;
        let modest = json!({
            "prefixes": ["/t/a/"], "allow": ["append-only", "read"], "request_rate": 100, "expires": "29d",
        });

        for (field, value) in [
            ("prefixes", json!(["/t"])),
            ("prefixes", json!(["/t/a/", "/u/"])),
            ("allow", json!(["read", "delete"])),
            ("allow", json!(["manage"])),
            ("request_rate", json!(101)),
            ("request_rate", Value::Null),
            ("byte_rate", json!(1001)),
        ] {
            let request = with(modest.clone(), field, value);
            let what = request.to_string();
            cluster.post_admin(&manager.text, "tokens", request.clone()).await?.expect(403).context(what)?;

            let broader = cluster.create_token(OWNER, request).await?;
            let path = format!("/admin/tokens/{}", broader.id);
            cluster.call_admin(ENTRY, &manager.text, "DELETE", &path, "").await?.expect(404)?;
            ensure!(cluster.visible_tokens(&manager).await?.is_empty());
            cluster.revoke(OWNER, &broader).await?.expect(200)?;
        }
        for expires in [json!("31d"), Value::Null] {
            let request = with(modest.clone(), "expires", expires);
            cluster.post_admin(&manager.text, "tokens", request).await?.expect(403)?;
        }

        // It covers a token that outlives it, such as one of its predecessor.
        let earlier = cluster.create_token(OWNER, with(modest.clone(), "expires", Value::Null)).await?;
        let created = cluster.post_admin(&manager.text, "tokens", modest).await?.expect(200)?.json()?;
        let visible = cluster.visible_tokens(&manager).await?;
        ensure!(visible.len() == 2 && visible.contains(&earlier.id), "{visible:?}");
        cluster
            .call(ENTRY, created["token"].as_str().context("no token")?, "GET", "/t/a/s", "")
            .await?
            .expect(404)?;

        let path = format!("/admin/tokens/{}", earlier.id);
        cluster.call_admin(ENTRY, &manager.text, "DELETE", &path, "").await?.expect(200)?;
        cluster.call(ENTRY, &earlier.text, "GET", "/t/a/s", "").await?.expect(401)?;

        // `append-only` restricts `create`, and even `/` does not include `admin`.
        let restricted = cluster.token("/", &["manage", "create", "append-only"]).await?.text;
        for (allow, status) in
            [(json!(["create"]), 403), (json!(["admin"]), 403), (json!(["create", "append-only"]), 200)]
        {
            let request = json!({ "prefixes": ["/"], "allow": allow });
            cluster.post_admin(&restricted, "tokens", request).await?.expect(status)?;
        }
        Ok(())
    });
}
