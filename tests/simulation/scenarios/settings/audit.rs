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

        for (path, body, sentence) in [
            ("streams/a/trim/retention", json!({ "age": "9d" }), "set the retention of /a/trim (age 9d)"),
            ("streams/a/trim/trim", json!({ "keep": 1 }), "trimmed /a/trim (keep 1)"),
            (
                "quotas",
                json!({ "prefix": "/b/", "each": false, "bytes": 1 }),
                "set the quota of /b/ (bytes 1)",
            ),
            ("nodes/1", json!({ "draining": false }), "changed node 1 (no longer draining)"),
            (
                "nodes/1",
                json!({ "labels": { "a": "b\u{202e}" } }),
                r#"changed node 1 (labels [a="b\u{202e}"])"#,
            ),
            ("rebalance/auto", json!({ "enabled": false }), "set automatic rebalancing (disabled)"),
            ("rebalance", json!({ "dry_run": false }), "started a rebalance"),
            ("policies/activate", json!({ "digest": "native" }), "activated policy native"),
            ("policies/rollback", json!({}), "rolled back to policy least-ratio"),
        ] {
            admin.post(&format!("/admin/{path}"), &body).await?;
            assert_eq!(last().await?, format!("{client} {sentence}"));
        }

        for (path, body, failure) in [
            ("streams/b/trim", json!({ "keep": 1 }), "trim /b: 404 Not Found"),
            ("streams/a/trim/trim", json!({ "before": "x" }), "trim /a/trim: 400 Bad Request"),
            ("streams/a/trim/trim?dry_run=true", json!({}), "trim /a/trim: 400 Bad Request"),
            ("transfer", json!({ "stream": "/b", "to": 2 }), "move /b: 404 Not Found"),
            ("nodes/9", json!({ "slots": 1 }), "change node 9: 404 Not Found"),
            ("state", json!({ "keep": 1 }), "resolve a divergence of the metadata (keep 1): 409 Conflict"),
            ("quotas", json!({ "prefix": "/b/" }), "set the quota of /b/: 400 Bad Request"),
            ("quotas", json!({ "password": "secret" }), "set the quota of a prefix: 400 Bad Request"),
            ("erasure", json!({ "dry_run": true }), "set the deadline for erasure: 400 Bad Request"),
            // An array would hide the arguments.
            ("erasure", json!(["30d"]), "set the deadline for erasure: 400 Bad Request"),
        ] {
            let count = recorded(cluster).await?.len();
            admin.post(&format!("/admin/{path}"), &body).await?;
            assert_eq!(recorded(cluster).await?[count..], [format!("{client} failed to {failure}")]);
        }
        expect_on(cluster, 1, "quota remove /b/", 0, &[]).await?;
        ensure!(last().await?.ends_with(" removed the quota of /b/"));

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
fn a_poll_is_recorded_again_after_another_change_or_a_minute() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let admin = cluster.api(1);
        let purge_twice = async || {
            for _ in 0..2 {
                admin.post("/admin/purge", &json!({})).await?.expect(200)?;
            }
            let all = recorded(cluster).await?;
            anyhow::Ok(all.iter().filter(|event| event.ends_with("asked to purge deleted data")).count())
        };
        assert_eq!(purge_twice().await?, 1);

        expect_on(cluster, 1, "quota set /a/ --streams 1", 0, &[]).await?;
        assert_eq!(purge_twice().await?, 2);

        sleep_ms(60_000).await;
        assert_eq!(purge_twice().await?, 3);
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
        let created = format!("created token {id} ");
        for text in [&created, "failed to revoke a token: 400", "pushed policy rules", "config digest"] {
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
        let sentence = "asked to set the quota of /a/ (streams 1), but did not wait for the result";
        ensure!(matches!(&all[..], [only] if only.ends_with(sentence)), "{all:?}");
        Ok(())
    });
}
