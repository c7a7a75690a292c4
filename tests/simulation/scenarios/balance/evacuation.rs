//! Streams leave the nodes that a change forbids, while automatic rebalancing is off.

use super::{GPU_RULE, activate, assigned, open_streams, reported, set_kind};
use crate::harness::operator::expect_on;
use crate::harness::{Cluster, NODES, sleep_ms, until};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_node_metadata::View;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Opens 12 streams below `/gpu/`, 4 on each node, and labels node 3 `kind=gpu`.
async fn start(cluster: &mut Cluster) -> Result<()> {
    cluster.start_three(5).await?;
    open_streams(cluster, "/gpu/", 12).await?;
    set_kind(cluster, 3, "gpu").await
}

fn view(cluster: &Cluster) -> Arc<View> {
    cluster.parts(cluster.running()[0]).metadata.view()
}

async fn until_evacuated(cluster: &Cluster) {
    until(|| !view(cluster).is_evacuating()).await;
}

#[test]
fn a_deployment_moves_the_streams_that_it_announces_and_no_others() {
    scenario(async |cluster| {
        start(cluster).await?;
        cluster.open_stream_on(1, "/free").await?;
        cluster.write_operator_file("rules.toml", GPU_RULE)?;
        let announcement = ["8 streams will move off nodes that the change forbids"];
        expect_on(cluster, 1, "policy deploy rules.toml --dry-run", 0, &announcement).await?;
        expect_on(cluster, 1, "policy deploy rules.toml", 0, &announcement).await?;

        until_evacuated(cluster).await;
        ensure!(NODES.map(|node| assigned(cluster, node)) == [1, 0, 12]);
        cluster.expect_content("/gpu/0", "first,").await?;

        set_kind(cluster, 2, "gpu").await?;
        expect_on(cluster, 1, "label 3 kind=cpu", 0, &["12 streams will move"]).await?;
        until(|| assigned(cluster, 2) == 12).await;
        until_evacuated(cluster).await;

        let index = view(cluster).index();
        sleep_ms(20_000).await;
        ensure!(view(cluster).decided_after(index).count() == 0, "streams kept moving");
        Ok(())
    });
}

#[test]
fn an_evacuation_keeps_to_the_budget_and_outlasts_the_leader() {
    scenario(async |cluster| {
        start(cluster).await?;
        let leader = cluster.leader().context("no leader")?;
        let [source, target] = [leader % 3 + 1, (leader + 1) % 3 + 1];
        set_kind(cluster, 3, "cpu").await?;
        set_kind(cluster, target, "gpu").await?;
        expect_on(cluster, 1, "rebalance --auto off --budget 6", 0, &[]).await?;

        let began = Instant::now();
        activate(cluster, "rules", GPU_RULE).await?;
        until(|| assigned(cluster, target) == 5).await;
        cluster.kill(leader);
        ensure!(assigned(cluster, source) >= 3);

        until(|| assigned(cluster, source) == 0).await;
        ensure!(began.elapsed() >= Duration::from_secs(20), "it took only {:?}", began.elapsed());
        Ok(())
    });
}

#[test]
fn a_stream_without_a_permitted_node_keeps_its_owner_until_one_returns() {
    scenario(async |cluster| {
        start(cluster).await?;
        expect_on(cluster, 1, "slots 3 0", 0, &[]).await?;
        activate(cluster, "rules", GPU_RULE).await?;
        reported(cluster, "violations", 8).await?;
        sleep_ms(10_000).await;
        ensure!(NODES.map(|node| assigned(cluster, node)) == [4, 4, 4]);
        cluster.expect_content("/gpu/0", "first,").await?;

        expect_on(cluster, 1, "slots 3 1", 0, &[]).await?;
        until(|| assigned(cluster, 3) == 12).await;
        Ok(())
    });
}

#[test]
fn a_forced_transfer_holds_until_the_next_change() {
    scenario(async |cluster| {
        start(cluster).await?;
        activate(cluster, "rules", GPU_RULE).await?;
        until_evacuated(cluster).await;
        expect_on(cluster, 1, "transfer /gpu/0 --to 1 --force --wait", 0, &[]).await?;

        cluster.stop(2).await;
        cluster.restart(2).await?;
        expect_on(cluster, 1, "rebalance --auto on --cooldown 1s", 0, &[]).await?;
        sleep_ms(15_000).await;
        ensure!(cluster.owner(1, "/gpu/0") == Some(1));

        expect_on(cluster, 1, "rebalance --auto off", 0, &[]).await?;
        expect_on(cluster, 1, "label 2 rack=7", 0, &["1 stream will move"]).await?;
        until(|| cluster.owner(1, "/gpu/0") == Some(3)).await;
        Ok(())
    });
}

#[test]
fn a_rebalance_succeeds_during_an_evacuation() {
    scenario(async |cluster| {
        start(cluster).await?;
        let follower =
            NODES.into_iter().find(|node| cluster.leader() != Some(*node)).context("no follower")?;
        activate(cluster, "rules", GPU_RULE).await?;

        // The evacuation overtakes every transfer of its plan.
        cluster.fail_point(follower, "rebalance.move", "sleep:5000");
        expect_on(cluster, follower, "rebalance", 0, &["8 of 8 moved"]).await?;
        ensure!(assigned(cluster, 3) == 12);
        Ok(())
    });
}

#[test]
fn finalizing_an_upgrade_moves_nothing() {
    scenario(async |cluster| {
        cluster.fail_point(1, "raft.bootstrap.v21", "error");
        start(cluster).await?;
        ensure!(view(cluster).version() == 22);
        cluster.write_operator_file("rules.toml", GPU_RULE)?;
        expect_on(cluster, 1, "policy deploy rules.toml", 0, &["once you run `headwater rebalance`"]).await?;

        cluster.api(1).post("/admin/upgrade/finalize", &json!({})).await?.expect(200)?;
        sleep_ms(10_000).await;
        ensure!(view(cluster).version() > 22);
        ensure!(NODES.map(|node| assigned(cluster, node)) == [4, 4, 4]);

        set_kind(cluster, 1, "cpu").await?;
        until(|| assigned(cluster, 3) == 12).await;
        Ok(())
    });
}
