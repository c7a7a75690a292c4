//! Wrong clocks close no stream early.

use super::{CLOSE_AFTER, QUICK_RELEASE, Wait, create, open, put, renew};
use crate::harness::{Cluster, NODES, Reader, machine, next, sleep_ms};
use crate::scenarios::scenario;
use anyhow::Result;
use futures_util::future::try_join_all;
use headwater_node_env::sim::Offsets;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;

fn set_clock(cluster: &Cluster, node: u64, wall_ms: i64) {
    cluster.world.set_offsets(&machine(node), Offsets { wall_ms, ..Offsets::default() });
}

#[test]
fn streams_end_on_time_on_nodes_whose_clocks_differ() {
    scenario(async |cluster| {
        // The first node is the leader.
        set_clock(cluster, 1, HOUR_MS);
        set_clock(cluster, 2, -HOUR_MS);
        cluster.start_three_with(5, |config| config.storage.idle_close = QUICK_RELEASE).await?;
        sleep_ms(2_000).await;
        let moved = try_join_all(NODES.map(|node| renew_and_move(cluster, node)));
        let unwritten = try_join_all(NODES.map(|node| create_and_wait(cluster, node)));
        tokio::try_join!(moved, unwritten).map(drop)
    });
}

/// Cluster time does not correct errors of up to 2 s.
#[test]
fn a_skew_that_expiry_tolerates_closes_no_stream_early() {
    scenario(async |cluster| {
        set_clock(cluster, 1, -1_500);
        cluster.start_three_with(5, |config| config.storage.idle_close = QUICK_RELEASE).await?;
        sleep_ms(2_000).await;
        let moved = try_join_all(NODES.map(|node| renew_and_move(cluster, node)));
        // Enough for each node to own a stream that each other one has created.
        let unwritten = try_join_all((0..12).map(|number| create_and_wait(cluster, number)));
        tokio::try_join!(moved, unwritten).map(drop)
    });
}

async fn renew_and_move(cluster: &Cluster, node: u64) -> Result<()> {
    let stream = format!("/moved/{node}");
    open(cluster, &stream).await?;
    let reader = Reader::start(cluster, &[node], &stream);
    cluster.move_stream(&stream, node).await?;
    let wait = renew(cluster, node, &stream).await?;
    sleep_ms(4_000).await;
    cluster.move_stream(&stream, next(node)).await?;
    wait.expect_end(reader).await.map(drop)
}

async fn create_and_wait(cluster: &Cluster, number: u64) -> Result<()> {
    let stream = format!("/unwritten/{number}");
    let node = next(number);
    let wait = Wait::started_by(put(&cluster.client(), node, &stream).header(CLOSE_AFTER, "10"), 201).await?;
    sleep_ms(8_000).await;
    wait.expect_ends(cluster, &[&stream]).await
}

#[test]
fn a_jump_of_the_owners_clock_closes_no_stream_early() {
    for nodes in [1, 3] {
        for wall_ms in [HOUR_MS, -HOUR_MS] {
            scenario(async |cluster| {
                cluster.bootstrap(nodes).await;
                let began = open(cluster, "/s").await?.earliest;
                create(cluster, "/unwritten").await?;
                let owner = cluster.agreed_owner("/s").await?;
                let reader = Reader::start(cluster, &[owner], "/s");
                sleep_ms(3_000).await;
                set_clock(cluster, owner, wall_ms);
                // The jump may restart the wait, once the node has noticed it.
                sleep_ms(1_000).await;
                let wait = Wait::since(began);
                sleep_ms(3_000).await;
                tokio::try_join!(wait.expect_end(reader), wait.expect_ends(cluster, &["/unwritten"]))
                    .map(drop)
            });
        }
    }
}

#[test]
fn the_time_that_a_machine_was_suspended_does_not_count() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let began = open(cluster, "/s").await?.earliest;
        sleep_ms(5_000).await;
        cluster.world.set_offsets("n1", Offsets { wall_ms: HOUR_MS, slept: Duration::from_secs(3_600) });
        sleep_ms(1_000).await;
        Wait::since(began).expect_ends(cluster, &["/s"]).await
    });
}
