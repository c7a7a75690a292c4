//! A rolling restart by SIGTERM under load, followed by `headwater rebalance`.

use super::drains::{owners, placed_streams};
use crate::harness::Cluster;
use crate::harness::operator::{add_latency, start};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::load::{Load, Shape};
use headwater_harness::scale;
use headwater_node_admin_api::Exit;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

const PREFIX: &str = "/rolling/";

type Owners = BTreeMap<String, (u64, u64)>;

/// Restarts each node in turn with SIGTERM, after the previous one is ready.
async fn restart_all(cluster: &mut Cluster, load: &Load) -> Result<()> {
    for node in cluster.running() {
        ensure!(cluster.stop(node).await == Exit::Done, "node {node} did not exit cleanly");
        load.progress(20).await.with_context(|| format!("without node {node}"))?;
        cluster.restart(node).await?;
        load.progress(20).await.with_context(|| format!("with node {node} again"))?;
    }
    Ok(())
}

async fn shares(cluster: &Cluster) -> Result<Vec<u64>> {
    let nodes = cluster.api(1).nodes().await?;
    nodes.iter().map(|node| node["assigned"].as_u64().context("no count")).collect()
}

fn moves_between(before: &Owners, after: &Owners) -> Vec<u64> {
    // Each transfer opens the stream once on its new owner.
    after.iter().map(|(name, (_, epoch))| epoch - before.get(name).map_or(0, |it| it.1)).collect()
}

async fn rebalance(cluster: &Cluster, args: &[&str]) -> Result<Value> {
    let args: Vec<&str> = ["rebalance", "--json"].iter().chain(args).copied().collect();
    // Use the node that also reports the shares, because another may see the last transfer a moment later.
    Ok(serde_json::from_str(&cluster.command(1, &args).await?)?)
}

/// Cases: PLC-10.
#[test]
fn rolling_restarts_and_rebalance_move_few_streams() {
    scenario(async |cluster| {
        let (streams, rounds) =
            (scale("HEADWATER_STREAMS", 18, 300) as usize, scale("HEADWATER_ROUNDS", 1, 3));
        add_latency(cluster, 3);
        start(cluster, 3).await?;
        placed_streams(cluster, PREFIX, streams).await?;
        let load = cluster
            .start_load(Shape { streams: 3, pause: Duration::from_millis(50), ..Shape::default() })
            .await?;
        load.progress(50).await?;
        for round in 1..=rounds {
            let before = owners(cluster, 1, PREFIX).await?;
            restart_all(cluster, &load).await.with_context(|| format!("round {round}"))?;
            let after = owners(cluster, 1, PREFIX).await?;
            let most = moves_between(&before, &after).into_iter().max();
            ensure!(most <= Some(2), "round {round}: a stream moved {most:?} times");
            println!(
                "round {round}: shares {:?}, no stream moved more than {most:?} times",
                shares(cluster).await?
            );
        }
        let before = owners(cluster, 1, PREFIX).await?;
        let planned = rebalance(cluster, &["--dry-run"]).await?;
        ensure!(planned["planned"].as_u64() > Some(0), "after rolling restarts nothing is uneven: {planned}");
        ensure!(owners(cluster, 1, PREFIX).await? == before, "a dry run moved something");
        let made = rebalance(cluster, &[]).await?;
        ensure!(made["done"] == planned["planned"], "{made}, planned {planned}");
        let now = shares(cluster).await?;
        println!("after {} moves: shares {now:?}", made["done"]);
        let even = (streams + 3) as f64 / 3.0;
        ensure!(now.iter().all(|share| (*share as f64 - even).abs() <= even / 10.0), "shares {now:?}");
        let moves = moves_between(&before, &owners(cluster, 1, PREFIX).await?);
        ensure!(moves.into_iter().max() <= Some(1), "the rebalance moved a stream more than once");
        let again = rebalance(cluster, &["--dry-run"]).await?;
        ensure!(again["planned"] == 0, "a second rebalance would move streams: {again}");
        load.progress(50).await?;
        cluster.verify_load(load).await?;
        Ok(())
    });
}
