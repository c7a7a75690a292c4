//! The `pack` policy in a cluster. Its scenarios cover the arithmetic.

use super::{assigned, open_streams};
use crate::harness::operator::{expect_on, placed_stream, start};
use crate::harness::{Cluster, NODES, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use std::collections::BTreeSet;

/// Long enough for a report that covers only the time since now.
const TWO_REPORTS_MS: u64 = 4_500;

async fn deploy(cluster: &Cluster, config: &str) -> Result<()> {
    cluster.write_operator_file("pack.toml", config)?;
    cluster.command(1, &["policy", "deploy", "builtin:pack", "--config", "pack.toml"]).await?;
    Ok(())
}

/// Opens a stream each second through the running nodes in turn, and returns the nodes that got any.
async fn owners_of_new_streams(cluster: &Cluster, prefix: &str) -> Result<Vec<u64>> {
    let mut owners = BTreeSet::new();
    for (number, node) in cluster.running().into_iter().cycle().take(6).enumerate() {
        owners.insert(placed_stream(cluster, node, &format!("{prefix}{number}")).await?);
        sleep_ms(1_000).await;
    }
    Ok(Vec::from_iter(owners))
}

/// Appends 60 to 100 times a second. Returns only after an error.
async fn keep_busy(cluster: &Cluster, stream: &str) -> Result<()> {
    let client = cluster.client();
    loop {
        try_join_all((0..20).map(|_| client.append_once(url(1, stream), "x"))).await?;
        sleep_ms(200).await;
    }
}

fn streams_per_node(cluster: &Cluster) -> [u64; 3] {
    NODES.map(|node| assigned(cluster, node))
}

#[test]
fn streams_spill_over_from_a_busy_node_and_gather_again() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        deploy(cluster, "max-appends = 50").await?;
        let cluster = &*cluster;
        assert_eq!(owners_of_new_streams(cluster, "/quiet/").await?, [1]);
        let reasons = ["the busiest node with room", "of 50 appends/s", "an open stream stays on its node"];
        expect_on(cluster, 2, "explain /quiet/5", 0, &reasons).await?;

        let spill = async {
            sleep_ms(TWO_REPORTS_MS).await;
            assert_eq!(owners_of_new_streams(cluster, "/busy/").await?, [2]);
            anyhow::Ok(())
        };
        tokio::select! {
            biased;
            result = keep_busy(cluster, "/quiet/0") => result?,
            result = spill => result?,
        }

        // One more stream makes node 2 the fuller of two idle nodes.
        cluster.open_stream_on(2, "/extra").await?;
        sleep_ms(TWO_REPORTS_MS).await;
        assert_eq!(owners_of_new_streams(cluster, "/later/").await?, [2]);
        Ok(())
    });
}

#[test]
fn a_burst_is_spread_before_any_report_shows_it() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        deploy(cluster, "max-appends = 100").await?;
        // Nodes report at even seconds.
        sleep_ms(2_100 - cluster.world.env("client").clock.wall_ms() % 2_000).await;

        open_streams(cluster, "/burst/", 36).await?;
        assert_eq!(streams_per_node(cluster), [12, 12, 12]);

        sleep_ms(TWO_REPORTS_MS).await;
        assert_eq!(owners_of_new_streams(cluster, "/later/").await?, [1]);
        Ok(())
    });
}

#[test]
fn streams_gather_on_one_survivor_and_stay_when_the_node_returns() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        deploy(cluster, "").await?;
        let streams = open_streams(cluster, "/s/", 12).await?;
        assert_eq!(streams_per_node(cluster), [12, 0, 0]);

        cluster.kill(1);
        until(|| cluster.parts(2).metadata.view().sessions().count() == 2).await;
        try_join_all(streams.iter().map(|stream| cluster.append_with_retry(3, stream, "second,"))).await?;
        assert_eq!(owners_of_new_streams(cluster, "/without/").await?, [2]);

        cluster.restart(1).await?;
        assert_eq!(owners_of_new_streams(cluster, "/with/").await?, [2]);
        assert_eq!(streams_per_node(cluster), [0, 24, 0]);
        for stream in &streams {
            cluster.expect_content(stream, "first,second,").await?;
        }
        Ok(())
    });
}

#[test]
fn only_a_drain_or_a_transfer_moves_open_streams() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        open_streams(cluster, "/before/", 6).await?;
        deploy(cluster, "").await?;
        open_streams(cluster, "/after/", 12).await?;
        assert_eq!(streams_per_node(cluster), [14, 2, 2]);

        cluster.command(1, &["rebalance"]).await?;
        cluster.command(1, &["rebalance", "--auto", "on", "--cooldown", "1s"]).await?;
        // Under a policy that uses load, a plan must stand for 30 s.
        sleep_ms(45_000).await;
        assert_eq!(streams_per_node(cluster), [14, 2, 2]);
        ensure!(cluster.metric_sum(&NODES, "headwater_rebalance_moves_total").await? == 0.0);

        cluster.command(1, &["drain", "1", "--wait"]).await?;
        cluster.command(1, &["undrain", "1"]).await?;
        cluster.command(1, &["rebalance"]).await?;
        cluster.assert_converged().await;
        assert_eq!(streams_per_node(cluster), [0, 16, 2]);

        cluster.command(1, &["transfer", "/after/0", "--to", "3", "--wait"]).await?;
        cluster.assert_converged().await;
        assert_eq!(streams_per_node(cluster), [0, 15, 3]);
        Ok(())
    });
}

#[test]
fn a_bad_configuration_is_explained_and_not_activated() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        cluster.write_operator_file("pack.toml", "max-streams = 100\nmax-appends = 0")?;
        let error = "line 2: `max-appends` must be a whole number from 1";
        expect_on(cluster, 1, "policy deploy builtin:pack --config pack.toml", 1, &[error]).await?;

        assert_eq!(owners_of_new_streams(cluster, "/s/").await?, [1, 2]);
        Ok(())
    });
}
