//! Swapping policies does not grow a node's memory. The simulation checks that it fails no request.

use super::hostile_policy::routed_by;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::{Cluster, placed_stream, prebuilt, run, scale};
use serde_json::json;

/// Activates a policy, and has every node place and route with it.
async fn swap(cluster: &Cluster, policy: &str, turn: u64) -> Result<()> {
    cluster.node(1).admin().activate(policy).await?;
    routed_by(cluster, policy).await?;
    for node in cluster.nodes() {
        let stream = format!("/swap/{}/{turn}", node.id());
        placed_stream(cluster, node, &stream).await?;
        for _ in 0..24 {
            cluster.client().read_all(&node.url(&stream)).await?;
        }
    }
    Ok(())
}

async fn memory(cluster: &Cluster) -> Result<Vec<f64>> {
    let mut memory = Vec::new();
    for node in cluster.nodes() {
        memory.push(node.admin().metric("process_resident_memory_bytes").await?);
    }
    Ok(memory)
}

/// Cases: WSM-05.
#[test]
fn swaps_do_not_grow_a_node() {
    run(async {
        let swaps = scale("HEADWATER_SWAPS", 12, 100);
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().start().await?;
        let admin = cluster.node(1).admin();
        let pushed = admin.put_policy("highest-id", prebuilt("highest-id")?).await?.expect(201)?.json()?;
        let highest = pushed["digest"].as_str().context("no digest")?;
        let view = admin.cluster().await?;
        let built_in = view["policy"]["digest"].as_str().context("no digest")?;
        let policy = |turn: u64| if turn.is_multiple_of(2) { highest } else { built_in };

        for turn in 0..swaps / 4 {
            swap(&cluster, policy(turn), turn).await?;
        }
        let before = memory(&cluster).await?;

        for turn in swaps / 4..swaps {
            swap(&cluster, policy(turn), turn).await?;
        }
        let requests =
            Vec::from_iter((0..swaps).map(|turn| json!({ "digest": policy(turn), "check": false })));
        try_join_all(requests.iter().map(|request| admin.post("/admin/policies/activate", request))).await?;
        let after = memory(&cluster).await?;

        for (node, (before, after)) in (1..).zip(before.into_iter().zip(after)) {
            ensure!(after < before + f64::from(32 << 20), "node {node} grew from {before} to {after} bytes");
        }
        Ok(())
    });
}
