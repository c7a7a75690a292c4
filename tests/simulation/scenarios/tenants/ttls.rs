//! `retain --ttl` replaces a stream's expiry, counted from the change.

use super::holds::{create, exists, in_seconds, outlive_a_lagging_owner};
use crate::harness::operator::expect_on;
use crate::harness::{BINARY, Cluster, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use serde_json::json;

async fn set_ttl(cluster: &Cluster, name: &str, ttl: &str) -> Result<()> {
    cluster.command(1, &["retain", name, "--ttl", ttl]).await.map(drop)
}

/// Checks the expiry that every node reports. `HEAD` does not renew a stream.
async fn expect_ttl(cluster: &Cluster, name: &str, ttl: Option<&str>) -> Result<()> {
    for node in cluster.running() {
        let head = cluster.client().head(url(node, name)).follow().await?.expect(200)?;
        let reported = (head.header("stream-ttl"), head.header("stream-expires-at"));
        ensure!(reported == (ttl, None), "{name}: {}", head.describe());
    }
    Ok(())
}

#[test]
fn a_new_ttl_counts_from_the_change_for_every_kind_of_stream() {
    scenario(async |cluster| {
        cluster.start_three(10).await?;
        let client = cluster.client();
        let soon = in_seconds(cluster, 25);
        let mut names = Vec::new();
        for (kind, headers) in [
            ("longer", vec![("stream-ttl", "25")]),
            ("shorter", vec![("stream-ttl", "3600")]),
            ("fixed", vec![("stream-expires-at", soon.as_str())]),
            ("none", vec![]),
        ] {
            let open = format!("/{kind}/open");
            create(cluster, &open, &headers).await?;
            client.append(url(1, &open), "1").await?;

            let closed = format!("/{kind}/closed");
            create(cluster, &closed, &[&headers[..], &[("stream-closed", "true")]].concat()).await?;
            names.extend([open, closed]);
        }
        create(cluster, "/kept", &[("stream-ttl", "25")]).await?;

        sleep_ms(15_000).await;
        set_ttl(cluster, "/kept", "none").await?;
        for name in &names {
            set_ttl(cluster, name, "30s").await?;
        }

        sleep_ms(25_000).await;
        for name in &names {
            expect_ttl(cluster, name, Some("30")).await?;
        }

        sleep_ms(5_500).await;
        client.get(url(2, "/none/open")).follow().await?.expect(404)?;
        until(|| !names.iter().any(|name| exists(cluster, name))).await;
        expect_ttl(cluster, "/kept", None).await
    });
}

#[test]
fn the_first_request_after_a_shorter_ttl_has_run_out_gets_404() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        cluster.open_stream("/s").await?;
        set_ttl(cluster, "/s", "1s").await?;
        sleep_ms(1_100).await;
        cluster.client().post(url(1, "/s")).content_type(BINARY).body("late").send().await?.expect(404)?;
        Ok(())
    });
}

#[test]
fn an_owner_that_has_missed_the_change_does_not_expire_the_stream() {
    scenario(async |cluster| outlive_a_lagging_owner(cluster, "retain /t/s --ttl 1h").await);
}

#[test]
fn a_repeated_create_must_name_the_new_ttl_or_none() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let client = cluster.client();
        let put = |name: &str| client.put(url(1, name)).content_type(BINARY);
        let fork = |name: &str| put(name).header("stream-forked-from", "/s");
        create(cluster, "/s", &[("stream-ttl", "60")]).await?;
        fork("/earlier").create().await?;
        put("/s").send().await?.expect(409)?;

        set_ttl(cluster, "/s", "1h").await?;
        let refused = put("/s").header("stream-ttl", "60").send().await?.expect(409)?;
        ensure!(refused.text().contains("Omit Stream-TTL"), "{}", refused.describe());
        for request in [put("/s"), put("/s").header("stream-ttl", "3600")] {
            ensure!(request.send().await?.expect(200)?.header("stream-ttl") == Some("3600"));
        }

        // A fork keeps the TTL that it has inherited.
        fork("/earlier").send().await?.expect(200)?;
        fork("/later").create().await?;
        expect_ttl(cluster, "/earlier", Some("60")).await?;
        expect_ttl(cluster, "/later", Some("3600")).await
    });
}

#[test]
fn the_ttl_and_the_retention_limits_change_separately_and_outlast_a_restore() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        create(cluster, "/s", &[]).await?;
        for (line, code, texts) in [
            ("retain /s --age 1h --ttl 2h", 0, &["retention 1h", "after 2h"][..]),
            ("retain /s --ttl 3h", 0, &["retention 1h", "after 3h"]),
            ("retain /s --forever", 0, &["until the stream expires", "after 3h"]),
            ("retain /s --ttl 0s", 2, &["pass `none`"]),
            ("retain /s --ttl 30", 2, &["no unit"]),
            ("retain /s --ttl 1s --bytes 0", 1, &["at least"]),
            ("retain /unknown --ttl 1h", 1, &["not found"]),
        ] {
            expect_on(cluster, 1, line, code, texts).await?;
        }
        for body in [json!({}), json!({ "ttl": "0s" }), json!({ "ttl": 5 })] {
            cluster.api(1).post("/admin/streams/s/ttl", &body).await?.expect(400)?;
        }

        cluster.rebuild().await?;
        expect_ttl(cluster, "/s", Some("10800")).await
    });
}

#[test]
fn a_refused_command_changes_neither_the_ttl_nor_the_limits() {
    scenario(async |cluster| {
        cluster.fail_point(1, "raft.bootstrap.v21", "error");
        cluster.bootstrap(1).await;
        create(cluster, "/s", &[]).await?;

        expect_on(cluster, 1, "retain /s --ttl 1h --bytes 1000", 1, &["upgrade finalize"]).await?;
        cluster.command(1, &["upgrade", "finalize"]).await?;
        expect_on(cluster, 1, "retain /s --ttl 1h --bytes 0", 1, &["at least"]).await?;

        let stream = cluster.api(1).get("/admin/streams/s").await?.expect(200)?.json()?;
        ensure!(stream["retention"] == json!({ "age": null, "bytes": null }), "{stream}");
        expect_ttl(cluster, "/s", None).await
    });
}
