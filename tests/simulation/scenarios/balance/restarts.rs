//! Placement across restarts: restarting in place, and crashing during a rebalance.

use crate::harness::{Cluster, NODES, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::load::Shape;
use headwater_harness::{eventually, scale};
use headwater_node_admin_api::Exit;
use serde_json::{Value, json};
use std::time::Duration;

async fn owners(cluster: &Cluster) -> Result<Vec<(Value, Value)>> {
    let streams = cluster.api(1).streams("/").await?;
    Ok(streams.iter().map(|stream| (stream["name"].clone(), stream["owner"].clone())).collect())
}

/// Cases: PLC-10.
#[test]
fn restart_in_place_moves_no_stream() {
    scenario(async |cluster| {
        cluster.start_three_with(20, |config| config.process.drain_timeout = Duration::ZERO).await?;
        for number in 0..scale("HEADWATER_STREAMS", 12, 45) {
            cluster.open_stream(&format!("/{number}")).await?;
        }
        let shape = Shape { streams: 3, pause: Duration::from_millis(200), ..Shape::default() };
        let load = cluster.start_load(shape).await?;
        load.progress(20).await?;
        for stream in load.streams() {
            cluster.agreed_owner(stream).await?;
        }
        let before = owners(cluster).await?;
        for node in NODES {
            ensure!(cluster.stop(node).await == Exit::Done, "node {node} did not exit cleanly");
            cluster.restart(node).await?;
            load.progress(20).await?;
        }
        let after = owners(cluster).await?;
        ensure!(before == after, "{before:?} became {after:?}");
        ensure!(cluster.metric_sum(&NODES, "headwater_moves_started_total").await? == 0.0);
        cluster.verify_load(load).await
    });
}

#[test]
fn crash_of_the_rebalancing_node_leaves_no_pending_transfer() {
    scenario(async |cluster| {
        cluster.start_three_with(3, |config| config.node.slots = u32::from(config.node.node_id == 1)).await?;
        let api = cluster.api(1);
        let streams: Vec<_> = (0..40).map(|number| format!("/{number}")).collect();
        for stream in &streams {
            cluster.open_stream(stream).await?;
        }
        for node in [2, 3] {
            api.set_node(node, &json!({ "slots": 1 })).await?;
        }
        cluster.fail_point(3, "rebalance.move", "sleep:50");
        cluster.api(3).post("/admin/rebalance", &json!({})).await?.expect(202)?;
        eventually("the first transfer", || async {
            ensure!(api.metric("headwater_moves_completed_total").await? > 0.0);
            Ok(())
        })
        .await?;
        cluster.kill(3);
        eventually("the eviction to end all transfers", || async {
            let status = api.cluster().await?;
            ensure!(status["transfers"] == 0 && status["nodes"] == 2, "{status}");
            Ok(())
        })
        .await?;

        cluster.restart(3).await?;
        let plan = api.post("/admin/rebalance", &json!({})).await?.expect(202)?.json()?;
        eventually("the second rebalance", || async {
            let progress = api.get("/admin/rebalance").await?.json()?;
            ensure!(progress["running"] == false && progress["done"] == plan["planned"], "{progress}");
            Ok(())
        })
        .await?;
        for node in api.nodes().await? {
            ensure!(node["assigned"].as_u64().is_some_and(|count| count <= 14), "unbalanced: {node}");
        }
        for stream in &streams {
            cluster.client().append(url(2, stream), "after").await?;
        }
        cluster.assert_converged().await;
        Ok(())
    });
}
