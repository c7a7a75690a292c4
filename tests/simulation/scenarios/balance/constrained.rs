//! Drains, shutdowns and transfers under a rule that permits only some nodes.

use super::{GPU_RULE, activate, assigned, open_streams, reported, set_kind};
use crate::harness::{BINARY, Cluster, NODES, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::eventually;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const STREAM: &str = "/gpu/0";

/// Opens `count` streams that only node 3 may serve.
async fn start(cluster: &mut Cluster, count: u64) -> Result<()> {
    cluster.start_three(5).await?;
    set_kind(cluster, 3, "gpu").await?;
    activate(cluster, "rules", GPU_RULE).await?;
    open_streams(cluster, "/gpu/", count).await?;
    ensure!(assigned(cluster, 3) == count);
    Ok(())
}

async fn explain(cluster: &Cluster, node: u64, stream: &str) -> Result<Value> {
    cluster.api(node).get(&format!("/admin/explain?stream={stream}")).await?.expect(200)?.json()
}

#[test]
fn a_drain_skips_refused_streams_until_another_node_is_permitted() {
    scenario(async |cluster| {
        // More than the number of concurrent transfers.
        start(cluster, 70).await?;
        cluster.open_stream_on(3, "/free").await?;
        cluster.api(1).set_node(3, &json!({ "draining": true })).await?;
        eventually("the drain to report the refusals", || async {
            let drain = &cluster.api(1).get("/admin/nodes/3").await?.json()?["drain"];
            ensure!(drain["left"] == 70 && drain["cannot_move"][0]["streams"] == 70, "{drain}");
            ensure!(drain["cannot_move"][0]["reason"].to_string().contains("kind=gpu"), "{drain}");
            Ok(())
        })
        .await?;
        cluster.client().append(url(1, STREAM), "second").await?;

        set_kind(cluster, 2, "gpu").await?;
        until(|| assigned(cluster, 3) == 0 && assigned(cluster, 2) == 70).await;
        let node = cluster.api(1).get("/admin/nodes/3").await?.json()?;
        ensure!(node["drain"]["cannot_move"] == json!([]), "{node}");
        ensure!(explain(cluster, 1, STREAM).await?["chosen"]["decision"]["trigger"] == "drain");
        cluster.expect_content(STREAM, "first,second").await
    });
}

#[test]
fn a_shutdown_releases_refused_streams_and_the_leader_places_them_later() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        cluster.open_stream_on(3, "/free").await?;
        let began = Instant::now();
        cluster.stop(3).await;
        ensure!(began.elapsed() < Duration::from_secs(5), "waited for the drain timeout");
        ensure!(explain(cluster, 1, "/free").await?["chosen"]["decision"]["trigger"] == "shutdown");

        cluster.client().post(url(1, STREAM)).content_type(BINARY).body("x").follow().await?.expect(503)?;
        let example = reported(cluster, "refused", 1).await?;
        ensure!(
            example["stream"] == STREAM && example["reason"].to_string().contains("kind=gpu"),
            "{example}"
        );
        ensure!(cluster.api(1).metric("headwater_refused_streams").await? == 1.0);
        let refused = explain(cluster, 2, STREAM).await?;
        ensure!(
            refused["chosen"]["from"] == 3 && refused["chosen"]["decision"]["node"].is_null(),
            "{refused}"
        );
        sleep_ms(2_000).await;
        ensure!(explain(cluster, 2, STREAM).await?["history"] == refused["history"], "it was proposed again");

        cluster.restart(3).await?;
        sleep_ms(2_000).await;
        ensure!(cluster.api(1).stream(STREAM).await?["owner"] == 3);
        cluster.expect_content(STREAM, "first,").await
    });
}

#[test]
fn a_forced_transfer_is_explained_on_every_node_and_undone_by_a_rebalance() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let api = cluster.api(2);
        let problem =
            api.post("/admin/transfer", &json!({ "stream": STREAM, "to": 1 })).await?.expect(409)?.json()?;
        ensure!(problem.to_string().contains("kind=gpu"), "{problem}");
        api.post("/admin/transfer", &json!({ "stream": STREAM, "to": 1, "force": true }))
            .await?
            .expect(202)?;
        ensure!(reported(cluster, "violations", 1).await?["node"] == 1);
        ensure!(cluster.metric_sum(&NODES, "headwater_policy_violations").await? == 1.0);
        for node in NODES {
            let it = explain(cluster, node, STREAM).await?;
            ensure!(
                it["stream"]["owner"] == 1 && it["violation"].is_string() && it["now"]["node"] == 3,
                "{it}"
            );
            ensure!(it["chosen"]["decision"]["trigger"] == "forced", "{it}");
            let first = &it["history"][0]["decision"];
            ensure!(first["node"] == 3 && first["policy"] == "rules" && first["version"] == "1.2.3", "{it}");
        }
        api.post("/admin/rebalance", &json!({})).await?.expect(202)?;
        until(|| cluster.owner(1, STREAM) == Some(3)).await;
        reported(cluster, "violations", 0).await.map(drop)
    });
}

#[test]
fn a_label_change_cancels_only_forbidden_pending_transfers() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        cluster.fail_point(3, "transfer.pending", "pause");
        for (stream, target) in [(STREAM, 1), ("/gpu/1", 2)] {
            set_kind(cluster, target, "gpu").await?;
            cluster.api(1).transfer(stream, target).await?;
        }
        ensure!(explain(cluster, 1, STREAM).await?["chosen"]["decision"]["trigger"] == "first-use");
        set_kind(cluster, 1, "cpu").await?;
        cluster.wait_for_stream(3, STREAM, |info| info["transfer"].is_null()).await?;
        cluster.fail_point(3, "transfer.pending", "off");
        cluster.wait_for_stream(1, "/gpu/1", |info| info["owner"] == 2).await?;
        let info = cluster.api(1).stream(STREAM).await?;
        ensure!(info["owner"] == 3 && info["epoch"] == 1, "{info}");
        Ok(())
    });
}
