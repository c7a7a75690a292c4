//! Stored tokens on the admin API: who has them, when they work, and how the records name them.

use super::{ADMIN_TOKEN, APP_TOKEN, ENTRY, OWNER};
use crate::harness::issuer::jwt;
use crate::harness::{Cluster, NODES, admin_url, machine, sleep_ms, until};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;

impl Cluster {
    async fn access_status(&self, node: u64, token: &str) -> Result<u16> {
        Ok(self.call_admin(node, token, "GET", "/admin/access", "").await?.status.as_u16())
    }
}

#[test]
fn only_a_stored_token_has_an_admin_permission_and_it_gives_no_data() {
    scenario(async |cluster| {
        NODES.into_iter().try_for_each(|node| cluster.write_file(node, "app", APP_TOKEN))?;
        cluster.start_with_issuer(&["--app-token-file", "/etc/app", "--public-admin"]).await?;
        cluster.call(ENTRY, APP_TOKEN, "GET", "/s", "").await?.expect(200)?;
        ensure!(cluster.access_status(ENTRY, APP_TOKEN).await? == 401);

        for permission in ["manage", "admin"] {
            let mut claims = cluster.claims(600);
            claims["headwater"] = json!({ "prefixes": ["/"], "allow": ["read", permission] });
            let claiming = jwt(&claims, 1);
            ensure!(cluster.access_status(ENTRY, &claiming).await? == 401);
            cluster.call(ENTRY, &claiming, "GET", "/s", "").await?.expect(401)?;

            let alone = cluster.token("/", &[permission]).await?.text;
            for method in ["GET", "POST", "PUT", "DELETE"] {
                cluster.call(ENTRY, &alone, method, "/s", "").await?.expect(403)?;
            }

            let reading = cluster.token("/", &[permission, "read"]).await?.text;
            let signed = cluster.sign(ENTRY, &reading, "/s", 60).await?;
            let (_, signature) = signed.split_once("signature=").context("no signature")?;
            ensure!(cluster.access_status(ENTRY, signature).await? == 401);
            let target = format!("/__ds/admin/access?signature={signature}");
            cluster.call(ENTRY, "", "GET", &target, "").await?.expect(401)?;
        }

        for prefixes in [json!(["/t/"]), json!(["/", "/t/"])] {
            let request = json!({ "prefixes": prefixes, "allow": ["admin"] });
            cluster.post_admin(ADMIN_TOKEN, "tokens", request).await?.expect(400)?;
        }
        Ok(())
    });
}

#[test]
fn an_admin_works_on_every_node_until_it_is_revoked_or_expires() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        cluster.world.delay(&machine(OWNER), &machine(3), Duration::from_millis(120));
        let admin = cluster.token("/", &["admin"]).await?;
        ensure!(cluster.access_status(3, &admin.text).await? == 200);
        let guessed = format!("hwt_{}_{}", admin.id, "a".repeat(43));
        ensure!(cluster.access_status(3, &guessed).await? == 401);

        let brief = json!({ "prefixes": ["/"], "allow": ["admin"], "expires": "5s" });
        let brief = cluster.create_token(OWNER, brief).await?;
        ensure!(cluster.access_status(ENTRY, &brief.text).await? == 200);
        sleep_ms(5_000).await;
        ensure!(cluster.access_status(ENTRY, &brief.text).await? == 401);

        // A node that is cut off cannot know of the revocation.
        cluster.isolate(3);
        cluster.revoke(OWNER, &admin).await?.expect(200)?;
        for (node, status) in [(OWNER, 401), (ENTRY, 401), (3, 503)] {
            ensure!(cluster.access_status(node, &admin.text).await? == status, "node {node}");
        }
        cluster.call_admin(3, ADMIN_TOKEN, "GET", "/admin/cluster", "").await?.expect(200)?;

        cluster.rejoin(3);
        until(|| cluster.parts(3).metadata.view().revocations() == 1).await;
        sleep_ms(10_000).await;
        ensure!(cluster.access_status(3, &admin.text).await? == 401);
        Ok(())
    });
}

#[test]
fn a_node_without_an_admin_token_lets_no_outsider_in() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let admin = cluster.token("/", &["admin"]).await?.text;
        let manager = cluster.token("/t/", &["manage"]).await?.text;
        ensure!(cluster.access_status(1, &admin).await? == 200);
        cluster.call_admin(1, &manager, "GET", "/admin/nodes", "").await?.expect(403)?;

        for (name, value, status) in
            [("x-forwarded-for", "192.0.2.7", 403), ("origin", "https://a.example", 401)]
        {
            let client = cluster.client();
            let request = client.get(format!("{}/admin/access", admin_url(1))).header(name, value);
            request.header("authorization", &format!("Bearer {admin}")).send().await?.expect(status)?;
        }
        Ok(())
    });
}

#[test]
fn the_permissions_need_cluster_version_23() {
    scenario(async |cluster| {
        cluster.fail_point(1, "raft.build.v22", "error");
        cluster.bootstrap(1).await;
        cluster.token("/", &["trim"]).await?;

        for permission in ["manage", "admin"] {
            let request = json!({ "prefixes": ["/"], "allow": [permission] }).to_string();
            let refusal =
                cluster.call_admin(1, "", "POST", "/admin/tokens", &request).await?.expect(409)?.text();
            ensure!(refusal.contains("version 23"), "{refusal}");
        }
        Ok(())
    });
}

#[test]
fn the_events_and_the_policy_log_name_the_token() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let name = "ci \"<b>\"\u{202e}";
        let request = json!({ "prefixes": ["/"], "allow": ["admin"], "name": name });
        let admin = cluster.create_token(OWNER, request).await?;
        sleep_ms(1_000).await;

        cluster.post_admin(&admin.text, "shipped-policies/highest-id", json!({})).await?.expect(201)?;
        let activation = json!({ "digest": "highest-id", "check": false });
        cluster.post_admin(&admin.text, "policies/activate", activation).await?.expect(200)?;
        cluster.post_admin(&admin.text, "policies/rollback", json!({})).await?.expect(200)?;
        cluster
            .post_admin(ADMIN_TOKEN, "policies/shadow", json!({ "digest": "highest-id" }))
            .await?
            .expect(200)?;
        sleep_ms(1_000).await;

        let author = format!(r#"token {} "ci \"<b>\"\u{{202e}}""#, admin.id);
        for (node, expected) in [
            (ENTRY, format!("with {author} activated policy highest-id")),
            (OWNER, format!("policy highest-id activated (by {author})")),
        ] {
            let events = cluster.call_admin(node, ADMIN_TOKEN, "GET", "/admin/events", "").await?.json()?;
            let mut messages =
                events["events"].as_array().context("no events")?.iter().map(|event| &event["message"]);
            ensure!(
                messages.any(|text| text.as_str().is_some_and(|text| text.contains(&expected))),
                "{events}"
            );
        }

        // The record outlives the token, and the node's process.
        cluster.revoke(OWNER, &admin).await?.expect(200)?;
        cluster.stop(3).await;
        cluster.start(3).await;
        cluster.assert_converged().await;

        let policies = cluster.call_admin(3, ADMIN_TOKEN, "GET", "/admin/policies", "").await?.json()?;
        let audit = policies["audit"].as_array().context("no audit log")?;
        let token = json!({ "id": admin.id, "name": name });
        for (change, expected) in
            [("put", &token), ("activated", &token), ("rolled-back", &token), ("shadow-begun", &Value::Null)]
        {
            let entry = audit.iter().rfind(|entry| entry["change"] == change).context(change)?;
            ensure!(entry["token"] == *expected, "{entry}");
        }
        Ok(())
    });
}
