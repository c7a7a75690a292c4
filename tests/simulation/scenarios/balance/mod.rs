//! Drains, transfers and rebalancing under a policy.

mod automatic;
mod cold_pages;
mod commands;
mod constrained;
mod drains;
mod evacuation;
mod groups;
mod locality;
mod moves;
mod pack;
mod placement;
mod prefix_labels;
mod restarts;
mod rolling;
mod transfers;

use crate::harness::{Cluster, until, url};
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::eventually;
use headwater_harness::streams::prebuilt;
use headwater_node_metadata::decision::{Config, Settings};
use headwater_node_metadata::{Command, Needs, NodeId, Outcome};
use serde_json::{Value, json};

const GPU_RULE: &str = "[[place]]\nprefix = '/gpu/'\nrequire = { kind = 'gpu' }";

/// Activates a prebuilt policy and waits until all nodes have compiled it.
async fn activate(cluster: &Cluster, name: &str, config: &str) -> Result<()> {
    let component = prebuilt(name)?;
    let policy = headwater_node_policy::digest_of(&component);
    let needs = Needs { labels: name == "rules", load: matches!(name, "least-loaded" | "pack" | "rules") };
    let can_refuse = matches!(name, "rules" | "probe");
    let settings = Settings { config: Config::new(config), can_refuse, ..Settings::default() };
    for command in [
        Command::PutPolicy { name: name.into(), version: "1.2.3".into(), needs, component },
        Command::ActivateConfigured { policy, settings, after: None },
    ] {
        let outcome = cluster.parts(1).metadata.propose(command).await?;
        ensure!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }
    until(|| cluster.running().into_iter().all(|node| cluster.parts(node).policies.is_ready(policy))).await;
    cluster.assert_converged().await;
    Ok(())
}

async fn set_kind(cluster: &Cluster, node: u64, kind: &str) -> Result<()> {
    cluster.api(node).set_node(node, &json!({ "labels": { "kind": kind } })).await.map(drop)
}

/// Creates streams that contain `first,`.
async fn open_streams(cluster: &Cluster, prefix: &str, count: u64) -> Result<Vec<String>> {
    let client = &cluster.client();
    let streams: Vec<_> = (0..count).map(|number| format!("{prefix}{number}")).collect();
    for batch in streams.chunks(50) {
        try_join_all(batch.iter().map(|stream| client.create(url(1, stream)))).await?;
        try_join_all(batch.iter().map(|stream| client.append(url(1, stream), "first,"))).await?;
    }
    cluster.assert_converged().await;
    Ok(streams)
}

fn assigned(cluster: &Cluster, node: u64) -> u64 {
    cluster.parts(node).metadata.view().assigned(NodeId(node)).total()
}

/// Waits until a follower reports `count` streams under `key`, and returns the first example.
async fn reported(cluster: &Cluster, key: &str, count: u64) -> Result<Value> {
    eventually(&format!("{count} streams under `{key}`"), || async {
        let follower = cluster.running().into_iter().find(|node| Some(*node) != cluster.leader());
        let balance = cluster.api(follower.context("no follower")?).get("/admin/balance").await?.json()?;
        ensure!(balance[key]["count"] == count, "{balance}");
        Ok(balance[key]["examples"][0].clone())
    })
    .await
}
