//! The record of admin requests, as the dashboard's events show it.

use super::recorded;
use crate::harness::operator::{client_address, expect_on, placed_stream, start};
use crate::harness::sleep_ms;
use crate::scenarios::scenario;
use anyhow::{Context, ensure};
use serde_json::json;

#[test]
fn each_change_is_recorded_with_its_target_result_and_client() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        placed_stream(cluster, 1, "/a/trim").await?;
        let admin = cluster.api(1);
        let client = client_address(cluster).await?;
        let last = async || recorded(cluster).await?.pop().context("no record");

        for (path, body, request, result) in [
            ("streams/a/trim/retention", json!({ "age": "9d" }), r#"retain /a/trim {"age":"9d"}"#, "200 OK"),
            ("streams/a/trim/trim", json!({ "keep": 1 }), r#"trim /a/trim {"keep":1}"#, "200 OK"),
            ("quotas", json!({ "prefix": "/b/", "bytes": 1 }), r#"setQuota /b/ {"bytes":1}"#, "200 OK"),
            ("state", json!({ "keep": 1 }), r#"keepState {"keep":1}"#, "409 Conflict"),
            ("quotas", json!({ "password": "secret" }), "setQuota", "400 Bad Request"),
        ] {
            admin.post(&format!("/admin/{path}"), &body).await?;
            assert_eq!(last().await?, format!("{request} from {client}: {result}"));
        }
        expect_on(cluster, 1, "quota remove /b/", 0, &[]).await?;
        ensure!(last().await?.starts_with("removeQuota /b/ "));

        let before = recorded(cluster).await?;
        for line in ["export", "rebalance --dry-run", "drain 1 --dry-run", "policy forecast least-ratio"] {
            expect_on(cluster, 1, line, 0, &[]).await?;
        }
        assert_eq!(recorded(cluster).await?, before);

        // The command polls with the same request.
        expect_on(cluster, 1, "purge", 0, &[]).await?;
        let purges = recorded(cluster).await?.split_off(before.len());
        ensure!(matches!(purges.len(), 1 | 2), "{purges:?}");
        Ok(())
    });
}

#[test]
fn a_record_has_no_secret() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let request = json!({ "prefixes": ["/"], "allow": ["read"] });
        cluster.api(1).post("/admin/tokens?secret=confidential", &request).await?.expect(400)?;
        let token = cluster.api(1).post("/admin/tokens", &request).await?.expect(200)?.json()?;
        let secret = token["token"].as_str().context("no token")?;
        let id = token["id"].as_str().context("no id")?;
        cluster.admin(1, http::Method::DELETE, &format!("/admin/tokens/{secret}"), "").await;

        cluster.write_operator_file("/git/rules.toml", "# confidential")?;
        cluster.command(1, &["policy", "deploy", "/git/rules.toml"]).await?;

        let all = recorded(cluster).await?.join("\n");
        for text in [&format!("createToken {id} "), "revokeToken from", "putPolicy rules", "config_digest"] {
            ensure!(all.contains(text), "{all}");
        }
        ensure!(!all.contains(secret) && !all.contains("confidential"), "{all}");
        Ok(())
    });
}

#[test]
fn a_client_that_disconnects_is_recorded_too() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        cluster.store_links[&1].send_modify(|link| link.delay = std::time::Duration::from_secs(1));
        let command = ["quota", "set", "/a/", "--streams", "1"];
        tokio::select! {
            biased;
            result = cluster.try_command(1, &command) => anyhow::bail!("not interrupted: {result:?}"),
            () = sleep_ms(300) => {}
        }

        sleep_ms(3000).await;
        let all = recorded(cluster).await?;
        ensure!(matches!(&all[..], [only] if only.starts_with("setQuota /a/")), "{all:?}");
        Ok(())
    });
}
