//! Machines are replaced by new ones with new ids, and never return.

use crate::harness::{Cluster, Wal, client_url, machine, sleep_ms, until};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Result, ensure};
use headwater_harness::load::{Load, Shape};
use headwater_node_env::sim::Offsets;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

async fn start_ready(cluster: &mut Cluster, count: u64) {
    for node in 1..=count {
        cluster.start_ready(node).await;
    }
}

fn expect_voters(cluster: &Cluster, expected: impl IntoIterator<Item = u64>) -> Result<()> {
    let (voters, expected) = (cluster.voters(), BTreeSet::from_iter(expected));
    ensure!(voters == expected, "the voters are {voters:?} instead of {expected:?}");
    Ok(())
}

#[test]
fn replacing_every_node_twice_loses_no_append_and_never_the_quorum() {
    scenario(async |cluster| {
        start_ready(cluster, 3).await;
        let shape =
            Shape { streams: 3, writers: 1, producers: 1, readers: 0, pause: Duration::from_millis(300) };
        let load = Load::start_at(&cluster.client(), (1..=9).map(client_url).collect(), shape).await?;
        for old in 1..=6 {
            cluster.replace(old, old + 3, old == 3 || old == 4).await;
            expect_voters(cluster, old + 1..=old + 3)?;
            cluster.create(old + 3, &format!("/after/{old}")).await;
        }
        load.progress(3).await?;
        load.verify_at(&cluster.client(), (7..=9).map(|node| (node, client_url(node))).collect()).await?;
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn all_voters_can_stop_at_once_beside_their_successors() {
    for drain_timeout in [20, 0].map(Duration::from_secs) {
        scenario(async |cluster| {
            cluster.configure(move |config| config.process.drain_timeout = drain_timeout);
            start_ready(cluster, 6).await;
            cluster.create(1, "/a").await;
            cluster.append(1, "/a", "kept").await;
            (1..=3).for_each(|node| cluster.signal_stop(node));
            for node in 1..=3 {
                cluster.wait_for_exit(node).await?;
            }
            expect_voters(cluster, 4..=6)?;
            ensure!(cluster.read(4, "/a").await == "kept");
            Ok(())
        });
    }
}

#[test]
fn a_voter_without_a_successor_stops_promptly_and_keeps_its_vote() {
    scenario(async |cluster| {
        start_ready(cluster, 4).await;
        cluster.kill(4);
        let start = Instant::now();
        cluster.stop(2).await;
        ensure!(start.elapsed() < Duration::from_secs(2), "stopped after {:?}", start.elapsed());
        expect_voters(cluster, 1..=3)?;
        cluster.start_ready(5).await;
        expect_voters(cluster, [1, 3, 5])
    });
}

#[test]
fn a_new_node_waits_for_the_vote_of_a_host_that_has_just_vanished() {
    scenario(async |cluster| {
        // The vanished node stays registered.
        cluster.configure(|config| config.cluster.evict_after = Duration::from_secs(600));
        cluster.bootstrap(3).await;
        cluster.pause(3);
        cluster.start_ready(4).await;
        expect_voters(cluster, [1, 2, 4])
    });
}

#[test]
fn five_nodes_that_stop_at_once_start_again() {
    scenario(async |cluster| {
        start_ready(cluster, 5).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "kept").await;
        for delay_ms in [0, 150] {
            let start = Instant::now();
            for node in 1..=5 {
                cluster.signal_stop(node);
                sleep_ms(delay_ms).await;
            }
            for node in 1..=5 {
                cluster.wait_for_exit(node).await?;
            }
            ensure!(start.elapsed() < Duration::from_secs(10), "stopped after {:?}", start.elapsed());
            for node in 1..=5 {
                cluster.try_start(cluster.config(node)).await?;
            }
            for node in 1..=5 {
                cluster.wait_until_ready(node).await;
            }
            ensure!(cluster.read(5, "/a").await == "kept");
        }
        Ok(())
    });
}

#[test]
fn departed_nodes_are_forgotten_except_for_their_epochs() {
    scenario_on(Wal::Objects, async |cluster| {
        start_ready(cluster, 3).await;
        cluster.replace(1, 4, false).await;
        cluster.replace(2, 5, true).await;
        let (codes, all) = cluster.diagnose(4).await?;
        ensure!(codes == ["node_unreachable"] && all.contains("node 2 stopped responding"), "{all}");

        until(|| cluster.parts(4).metadata.status().learners.len() < 2).await;
        sleep_ms(25_000).await;
        let published =
            Vec::from_iter(cluster.parts(4).stores.main.peers().await?.iter().map(|(node, _)| node.0));
        ensure!(published == [3, 4, 5], "{published:?}");
        let connects = |node| cluster.parts(node).metadata.transport().counters().connects;
        let before = [3, 4, 5].map(connects);
        sleep_ms(6_000).await;
        ensure!([3, 4, 5].map(connects) == before, "the nodes still try to connect");
        ensure!(cluster.parts(3).metadata.peers().len() == 3);
        ensure!(cluster.api(3).node(1).await?["departed"] == true);
        ensure!(cluster.api(3).node(4).await?["departed"] == false);

        cluster.erase(&machine(2));
        cluster.world.set_offsets(&machine(2), Offsets { wall_ms: -3_600_000, ..Offsets::default() });
        cluster.try_start(cluster.config(2)).await?;
        let error = cluster.wait_for_exit(2).await.expect_err("an old epoch must not register");
        ensure!(error.to_string().contains("clock went backwards"), "{error}");

        cluster.start_ready(1).await;
        sleep_ms(6_000).await;
        ensure!(cluster.parts(4).stores.main.peers().await?.iter().any(|(node, _)| node.0 == 1));
        let (codes, all) = cluster.diagnose(1).await?;
        ensure!(codes == ["node_unreachable"] && all.contains("node 2 stopped responding"), "{all}");
        Ok(())
    });
}

#[test]
fn no_node_reports_a_quorum_after_two_voters_have_stopped() {
    for has_learner in [false, true] {
        scenario(async |cluster| {
            start_ready(cluster, 3 + u64::from(has_learner)).await;
            let leader = cluster.wait_for_leader().await;
            let followers = Vec::from_iter((1..=3).filter(|node| *node != leader));
            if has_learner {
                // The leader goes on sending to the learner.
                followers.iter().for_each(|node| cluster.kill(*node));
            } else {
                cluster.stop(leader).await;
                cluster.stop(cluster.wait_for_leader().await).await;
            }
            sleep_ms(4_000).await;
            for node in cluster.running() {
                let api = cluster.api(node);
                ensure!(api.metric("headwater_raft_quorum").await? == 0.0, "node {node}");
                ensure!(api.get("/admin/cluster").await?.json()?["quorum"] == false, "node {node}");
                ensure!(api.get("/ready").await?.expect(200)?.json()?["quorum"] == false, "node {node}");
                let (codes, all) = cluster.diagnose(node).await?;
                ensure!(codes[0] == "quorum_lost" && !all.contains("restore"), "{all}");
            }
            let missing = Vec::from_iter((1..=3).filter(|node| !cluster.running().contains(node)));
            for node in missing {
                cluster.try_start(cluster.config(node)).await?;
            }
            until(|| cluster.running().iter().all(|node| cluster.parts(*node).metadata.status().quorum))
                .await;
            Ok(())
        });
    }
}
