//! Nodes report their load, and a load-aware policy places and rebalances by it.

use super::placing::slots;
use crate::harness::operator::{add_latency, placed_stream, start};
use crate::harness::{Cluster, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::{eventually, prebuilt};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The size of a busy stream's records.
const RECORD: usize = 64 << 10;

/// How many of these streams each node owns.
async fn owners(cluster: &Cluster, streams: &[String]) -> Result<BTreeMap<u64, usize>> {
    let mut owners = BTreeMap::new();
    for stream in streams {
        *owners.entry(cluster.agreed_owner(stream).await?).or_default() += 1;
    }
    Ok(owners)
}

/// Starts a rebalance, waits until it ends and returns its result. A move is rejected if its stream was opened
/// after it was planned.
async fn rebalance(cluster: &Cluster) -> Result<Value> {
    let admin = cluster.api(2);
    let planned = admin.post("/admin/rebalance", &json!({ "dry_run": false })).await?;
    ensure!(planned.status.is_success(), "{}", planned.describe());
    eventually("the rebalance to end", || async {
        let progress = admin.get("/admin/rebalance").await?.expect(200)?.json()?;
        ensure!(progress["running"] == false, "{progress}");
        Ok(progress)
    })
    .await
}

/// Cases: PLC-04.
#[test]
fn busy_streams_are_spread_by_load() {
    scenario(async |cluster| {
        add_latency(cluster, 3);
        start(cluster, 3).await?;
        let busy: Vec<String> = (0..6).map(|n| format!("/busy/{n}")).collect();
        // All busy streams are on node 1. The other nodes have more streams, but idle ones.
        slots(cluster, [1, 0, 0]).await?;
        for stream in &busy {
            ensure!(placed_stream(cluster, 1, stream).await? == 1);
        }
        slots(cluster, [0, 1, 1]).await?;
        for number in 0..16 {
            placed_stream(cluster, 1, &format!("/idle/{number}")).await?;
        }
        slots(cluster, [1, 1, 1]).await?;

        let stop = Arc::new(AtomicBool::new(false));
        let writers: Vec<_> = busy
            .iter()
            .map(|stream| {
                let (client, url) = (cluster.client(), url(1, stream));
                let stop = stop.clone();
                tokio::spawn(async move {
                    let mut appended = 0;
                    while !stop.load(Relaxed) {
                        let append = client.post(url.clone()).content_type("application/octet-stream");
                        let response = append.body("x".repeat(RECORD)).follow().await?;
                        // No append may fail, even during a transfer.
                        ensure!(response.status.is_success(), "{}", response.describe());
                        appended += 1;
                        // Keep the busy streams at similar rates.
                        sleep_ms(125).await;
                    }
                    anyhow::Ok(appended)
                })
            })
            .collect();
        eventually("node 3 to see the load of node 1", || async {
            let load = cluster.api(3).node(1).await?["load"].clone();
            ensure!(load["bytes"].as_u64().is_some_and(|bytes| bytes > 1 << 20), "{load}");
            Ok(())
        })
        .await?;

        let admin = cluster.api(1);
        let pushed =
            admin.put_policy("least-loaded", prebuilt("least-loaded")?).await?.expect(201)?.json()?;
        admin.activate(pushed["digest"].as_str().context("no digest")?).await?;
        // By stream count, node 1 would be next.
        for number in 0..2 {
            let owner = placed_stream(cluster, 1, &format!("/new/{number}")).await?;
            ensure!(owner != 1, "the busy node was given a stream");
        }
        // Measurements from while the writers were starting make some streams look busier than others.
        eventually("a rebalance to spread the busy streams", || async {
            let balanced = rebalance(cluster).await?;
            let spread = owners(cluster, &busy).await?;
            ensure!(
                spread.len() == 3 && spread.values().all(|count| *count <= 3),
                "busy streams: {spread:?} after {balanced}"
            );
            Ok(())
        })
        .await?;
        eventually("the load to be spread as well", || async {
            let nodes = cluster.api(3).nodes().await?;
            let loads: Vec<u64> = nodes.iter().filter_map(|node| node["load"]["bytes"].as_u64()).collect();
            let (most, all) = (loads.iter().max().context("no loads")?, loads.iter().sum::<u64>());
            ensure!(loads.len() == 3 && most * 3 < all * 2, "{loads:?}");
            Ok(())
        })
        .await?;

        // Every stream has each acknowledged append once.
        stop.store(true, Relaxed);
        for (stream, writer) in busy.iter().zip(writers) {
            let (first, appended) = (format!("first of {stream}\n").len(), writer.await??);
            let read = cluster.client().read_all(&url(2, stream)).await?;
            ensure!(
                read.len() == first + appended * RECORD,
                "{stream}: {} bytes, {appended} records",
                read.len()
            );
        }
        cluster.assert_converged().await;
        Ok(())
    });
}
