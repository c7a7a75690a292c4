//! `headwater rebalance --auto`.

use super::{GPU_RULE, activate, assigned, open_streams, reported, set_kind};
use crate::harness::{Cluster, NODES, next, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

async fn configure(cluster: &Cluster, settings: Value) -> Result<Value> {
    cluster.api(cluster.running()[0]).post("/admin/rebalance/auto", &settings).await?.expect(200)?.json()
}

/// Every change of owner raises a stream's epoch.
fn moves(cluster: &Cluster) -> u64 {
    let view = cluster.parts(cluster.running()[0]).metadata.view();
    view.streams_by_name(None, "/").map(|stream| stream.epoch.0 - 1).sum()
}

/// Appends without retries: to the streams in turn, and to each stream as soon as it starts to move.
async fn append_for(cluster: &Cluster, streams: &[String], seconds: u64) -> Result<()> {
    let (client, end) = (&cluster.client(), Instant::now() + Duration::from_secs(seconds));
    let steady = async {
        for stream in streams.iter().cycle().take_while(|_| Instant::now() < end) {
            client.append(url(1, stream), "x").await?;
            sleep_ms(50).await;
        }
        anyhow::Ok(())
    };
    let moving = async {
        while Instant::now() < end {
            let view = cluster.parts(2).metadata.view();
            try_join_all(view.transfers().map(|stream| client.append(url(2, &stream.name), "x"))).await?;
            sleep_ms(5).await;
        }
        Ok(())
    };
    tokio::try_join!(steady, moving).map(drop)
}

async fn join_fourth_node(cluster: &mut Cluster, policy: Option<&str>, count: u64) -> Result<()> {
    cluster.start_three(5).await?;
    let streams = open_streams(cluster, "/s/", count).await?;
    if let Some(policy) = policy {
        activate(cluster, policy, "").await?;
    }
    // A short cool-down cannot hide further moves.
    configure(cluster, json!({ "enabled": true, "cooldown": "1s" })).await?;
    cluster.set_peer_latency(2);
    let began = Instant::now();
    cluster.start(4).await;
    append_for(cluster, &streams, 58 - began.elapsed().as_secs()).await?;
    let (share, got, moved) = (count / 4, assigned(cluster, 4), moves(cluster));
    println!("node 4 has {got} of {count} streams after {moved} moves");
    ensure!(began.elapsed() <= Duration::from_secs(60));
    ensure!(got.abs_diff(share) * 10 <= share && moved * 10 <= share * 12);
    append_for(cluster, &streams, 30).await?;
    ensure!(moves(cluster) == moved, "streams kept moving");
    ensure!(cluster.metric_sum(&NODES, "headwater_rebalance_moves_total").await? == moved as f64);
    Ok(())
}

#[test]
fn a_fourth_node_gets_its_share_of_1000_streams_in_a_minute() {
    scenario(async |cluster| join_fourth_node(cluster, None, 1000).await);
}

/// A policy that balances by load waits 30 s. `rules` receives load only to pack new streams.
#[test]
fn rules_do_not_wait_for_load_to_settle() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        open_streams(cluster, "/s/", 40).await?;
        activate(cluster, "rules", "").await?;
        configure(cluster, json!({ "enabled": true })).await?;

        cluster.start(4).await;
        sleep_ms(20_000).await;
        ensure!(assigned(cluster, 4) > 0, "no stream has moved");
        Ok(())
    });
}

#[test]
fn a_fourth_node_gets_its_share_under_rules() {
    let count = headwater_harness::scale("HEADWATER_STREAMS", 200, 1000);
    scenario(async |cluster| join_fourth_node(cluster, Some("rules"), count).await);
}

#[test]
fn off_by_default_and_limited_by_the_budget() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        open_streams(cluster, "/s/", 30).await?;
        cluster.api(1).set_node(3, &json!({ "slots": 28 })).await?;
        sleep_ms(25_000).await;
        ensure!(moves(cluster) == 0);

        configure(cluster, json!({ "enabled": true, "budget": 30 })).await?;
        until(|| moves(cluster) > 0).await;
        sleep_ms(9_000).await;
        ensure!(configure(cluster, json!({ "enabled": false })).await?["budget"] == 30);
        sleep_ms(15_000).await;
        ensure!(moves(cluster) == 5, "{} moves", moves(cluster));
        Ok(())
    });
}

#[test]
fn the_next_leader_refills_a_restarted_one() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        open_streams(cluster, "/s/", 12).await?;
        configure(cluster, json!({ "enabled": true })).await?;
        let leader = cluster.wait_for_leader().await;
        cluster.stop(leader).await;
        until(|| cluster.leader().is_some() && assigned(cluster, next(leader)) == 6).await;
        cluster.restart(leader).await?;
        until(|| NODES.iter().all(|node| assigned(cluster, *node) == 4) && moves(cluster) == 8).await;
        Ok(())
    });
}

#[test]
fn streams_follow_policy_and_label_changes() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        open_streams(cluster, "/gpu/", 6).await?;
        configure(cluster, json!({ "enabled": true })).await?;
        set_kind(cluster, 3, "gpu").await?;
        activate(cluster, "rules", GPU_RULE).await?;
        until(|| assigned(cluster, 3) == 6 && moves(cluster) == 4).await;
        set_kind(cluster, 3, "cpu").await?;
        reported(cluster, "violations", 6).await?;
        set_kind(cluster, 2, "gpu").await?;
        reported(cluster, "violations", 0).await?;
        until(|| assigned(cluster, 2) == 6 && moves(cluster) == 10).await;
        Ok(())
    });
}

#[test]
fn an_alternating_policy_is_damped_and_reported() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        open_streams(cluster, "/s/", 6).await?;
        activate(cluster, "probe", "alternate /").await?;
        configure(cluster, json!({ "enabled": true, "cooldown": "1s" })).await?;
        sleep_ms(35_000).await;
        let example = reported(cluster, "unstable", 6).await?;
        ensure!(example["reason"].to_string().contains("and from there to node"), "{example}");
        ensure!(cluster.metric_sum(&NODES, "headwater_rebalance_unstable_streams").await? == 6.0);
        ensure!(moves(cluster) == 0);
        Ok(())
    });
}

#[test]
fn lasting_load_skew_moves_streams_and_a_burst_does_not() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let mut hot = open_streams(cluster, "/s/", 6).await?;
        hot.retain(|stream| cluster.owner(1, stream) == Some(1));
        activate(cluster, "least-loaded", "").await?;
        configure(cluster, json!({ "enabled": true })).await?;
        let client = cluster.client();
        let load = async |seconds: u64| {
            for _ in 0..seconds * 2 {
                try_join_all(hot.iter().map(|stream| client.append(url(1, stream), "x".repeat(80_000))))
                    .await?;
                sleep_ms(500).await;
            }
            anyhow::Ok(())
        };
        load(15).await?;
        sleep_ms(25_000).await;
        ensure!(moves(cluster) == 0);
        load(50).await?;
        ensure!(cluster.owner(1, &hot[0]) != cluster.owner(1, &hot[1]));
        ensure!(moves(cluster) == 1, "{} moves", moves(cluster));
        Ok(())
    });
}
