//! The labels of a prefix decide where its streams are, and move no others.

use super::{GPU_RULE, activate, assigned, open_streams, reported, set_kind};
use crate::harness::operator::expect_on;
use crate::harness::{Cluster, NODES, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::eventually;
use headwater_node_metadata::View;
use serde_json::json;
use std::sync::Arc;

const SAME_KIND: &str = "[[place]]\nprefix = '/t/'\nsame = ['kind']";

/// Labels each node with its id. `/t/a/` has 4 open streams on node 1, and `/t/ab/` has 2 there.
async fn start(cluster: &mut Cluster) -> Result<()> {
    cluster.start_three(5).await?;
    for node in NODES {
        set_kind(cluster, node, &node.to_string()).await?;
    }
    activate(cluster, "rules", SAME_KIND).await?;

    for (prefix, count) in [("/t/a/", 4), ("/t/ab/", 2)] {
        require(cluster, prefix, 1).await?;
        open_streams(cluster, prefix, count).await?;
    }
    until_evacuated(cluster).await;
    ensure!(NODES.map(|node| assigned(cluster, node)) == [6, 0, 0]);
    Ok(())
}

/// Gives a prefix the kind of a node, even if there is no such node.
async fn require(cluster: &Cluster, prefix: &str, node: u64) -> Result<()> {
    let change = json!({ "prefix": prefix, "set": { "kind": node.to_string() }, "force": true });
    cluster.api(cluster.running()[0]).post("/admin/labels", &change).await?.expect(200).map(drop)
}

fn view(cluster: &Cluster) -> Arc<View> {
    cluster.parts(cluster.running()[0]).metadata.view()
}

async fn until_evacuated(cluster: &Cluster) {
    until(|| !view(cluster).is_evacuating()).await;
}

#[test]
fn a_change_moves_the_streams_of_its_prefix_and_no_others() {
    scenario(async |cluster| {
        start(cluster).await?;
        // An evacuation of the whole cluster would undo this.
        expect_on(cluster, 1, "transfer /t/ab/0 --to 3 --force --wait", 0, &[]).await?;

        let before = view(cluster).index();
        require(cluster, "/t/a/", 2).await?;
        until_evacuated(cluster).await;
        ensure!(NODES.map(|node| assigned(cluster, node)) == [1, 4, 1]);
        ensure!(view(cluster).decided_after(before).count() == 4);
        cluster.expect_content("/t/a/0", "first,").await?;

        require(cluster, "/t/ab/", 2).await?;
        until(|| assigned(cluster, 2) == 6).await;
        Ok(())
    });
}

#[test]
fn a_signup_and_a_label_that_the_policy_ignores_start_no_evacuation() {
    scenario(async |cluster| {
        start(cluster).await?;
        let before = view(cluster).evacuation_index();
        require(cluster, "/t/new/", 2).await?;
        ensure!(view(cluster).evacuation_index() == before && !view(cluster).is_evacuating());

        activate(cluster, "rules", GPU_RULE).await?;
        until_evacuated(cluster).await;
        let before = view(cluster).evacuation_index();
        require(cluster, "/t/a/", 2).await?;
        ensure!(view(cluster).evacuation_index() == before && !view(cluster).is_evacuating());

        activate(cluster, "rules", SAME_KIND).await?;
        until(|| assigned(cluster, 2) == 4).await;
        Ok(())
    });
}

#[test]
fn a_refused_stream_is_placed_as_soon_as_it_has_its_label() {
    scenario(async |cluster| {
        start(cluster).await?;
        let client = cluster.client();
        for stream in ["/t/new/idle", "/t/new/used"] {
            client.create(url(1, stream)).await?;
            let append = client.post(url(1, stream)).content_type("application/octet-stream").body("x");
            append.follow().await?.expect(503)?;
        }

        require(cluster, "/t/new/", 3).await?;
        client.append_once(url(1, "/t/new/used"), "x").await?;
        sleep_ms(2_000).await;
        ensure!(assigned(cluster, 3) == 2);
        Ok(())
    });
}

#[test]
fn stranded_streams_are_reported_and_a_new_leader_moves_them() {
    scenario(async |cluster| {
        start(cluster).await?;
        let leader = cluster.leader().context("no leader")?;
        let [source, target] = [leader % 3 + 1, (leader + 1) % 3 + 1];
        for prefix in ["/t/a/", "/t/ab/"] {
            require(cluster, prefix, source).await?;
        }
        until(|| assigned(cluster, source) == 6).await;
        reported(cluster, "violations", 0).await?;

        let set_slots = |slots: u32| json!({ "slots": slots });
        cluster.api(target).set_node(target, &set_slots(0)).await?;
        require(cluster, "/t/a/", target).await?;
        reported(cluster, "violations", 4).await?;
        cluster.expect_content("/t/a/0", "first,").await?;

        cluster.kill(leader);
        eventually("a new leader", || async { cluster.api(target).set_node(target, &set_slots(1)).await })
            .await?;
        until(|| assigned(cluster, target) == 4).await;
        reported(cluster, "violations", 0).await.map(drop)
    });
}

#[test]
fn labels_decide_the_placements_after_a_restore() {
    scenario(async |cluster| {
        start(cluster).await?;
        require(cluster, "/t/a/", 3).await?;
        cluster.rebuild().await?;

        // Only node 1 runs.
        let client = cluster.client();
        client.append(url(1, "/t/ab/0"), "second,").await?;
        let append = client.post(url(1, "/t/a/0")).content_type("application/octet-stream").body("x");
        let refusal = append.follow().await?.expect(503)?.json()?;
        ensure!(refusal.to_string().contains("kind=3"), "{refusal}");

        require(cluster, "/t/a/", 1).await?;
        client.append(url(1, "/t/a/0"), "second,").await.map(drop)
    });
}
