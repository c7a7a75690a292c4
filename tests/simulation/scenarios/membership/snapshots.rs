//! Starting, joining and rejoining after the metadata log is compacted.

use crate::harness::{Cluster, machine, url};
use crate::scenarios::protocol::common::{placed_stream, restart_all, start_with};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::eventually;

async fn start_compacting(cluster: &mut Cluster) -> Result<()> {
    start_with(cluster, 3, |config| config.cluster.snapshot_every = 100).await
}

/// Proposes `count` metadata commands, each in its own log entry.
async fn commands(cluster: &Cluster, prefix: &str, count: u64) -> Result<()> {
    let client = cluster.client();
    for number in 0..count {
        client.create(url(1, &format!("{prefix}/{number}"))).await?;
    }
    Ok(())
}

async fn applied(cluster: &Cluster, id: u64) -> Result<u64> {
    let view = cluster.api(id).cluster().await?;
    view["applied_index"].as_u64().context("no applied index")
}

/// Waits until the node has caught up with the others, and compares the digests.
async fn caught_up(cluster: &Cluster, id: u64, at_least: u64) -> Result<()> {
    eventually(&format!("node {id} at {at_least}"), || async {
        let index = applied(cluster, id).await?;
        ensure!(index >= at_least, "at index {index}");
        Ok(())
    })
    .await?;
    cluster.assert_converged().await;
    Ok(())
}

/// Cases: RFT-01.
#[test]
fn nodes_restart_after_log_compaction() {
    scenario(async |cluster| {
        start_compacting(cluster).await?;
        let stream = "/compacted/stream";
        placed_stream(cluster, 1, stream).await?;
        commands(cluster, "/compacted/first", 350).await?;
        let index = applied(cluster, 1).await?;
        ensure!(index >= 350, "only {index} entries were applied");
        for node in cluster.running() {
            eventually("a snapshot on disk", || async {
                let files = cluster.world.disk(&machine(node)).files();
                let found = files.iter().filter(|file| file.starts_with("/data/snapshots")).count();
                ensure!(found > 0, "node {node} has none");
                Ok(())
            })
            .await?;
        }
        for id in cluster.running() {
            cluster.kill(id);
            cluster.restart(id).await?;
            caught_up(cluster, id, index).await?;
        }
        restart_all(cluster).await?;
        for id in cluster.running() {
            caught_up(cluster, id, index).await?;
        }
        commands(cluster, "/compacted/second", 10).await?;
        cluster.expect_content(stream, &format!("first of {stream}\n")).await
    });
}

#[test]
fn a_new_node_installs_a_snapshot() {
    scenario(async |cluster| {
        start_compacting(cluster).await?;
        let stream = "/joined/stream";
        placed_stream(cluster, 1, stream).await?;
        commands(cluster, "/joined", 350).await?;
        let index = applied(cluster, 1).await?;
        cluster.restart(4).await?;
        caught_up(cluster, 4, index).await?;
        let view = cluster.api(4).cluster().await?;
        let learners = view["learners"].as_array().map_or(0, Vec::len);
        ensure!(view["voters"].as_array().is_some_and(|v| v.len() == 3) && learners == 1, "{view}");
        ensure!(installed(cluster, 4).await? > 0.0, "the node caught up without a snapshot");
        cluster.expect_content(stream, &format!("first of {stream}\n")).await?;
        // The new node is assigned streams at once.
        let owners = [
            placed_stream(cluster, 4, "/joined/a").await?,
            placed_stream(cluster, 4, "/joined/b").await?,
            placed_stream(cluster, 4, "/joined/c").await?,
            placed_stream(cluster, 4, "/joined/d").await?,
        ];
        ensure!(owners.contains(&4), "the new node was given nothing: {owners:?}");
        Ok(())
    });
}

fn identity(cluster: &Cluster, node: u64) -> Result<Vec<u8>> {
    let mut files = cluster.world.disk(&machine(node)).image();
    files.remove(std::path::Path::new("/data/identity")).context("no identity file")
}

#[test]
fn a_wiped_node_rejoins_as_a_new_member() {
    scenario(async |cluster| {
        start_compacting(cluster).await?;
        let mut streams = Vec::new();
        for number in 0..6 {
            let stream = format!("/wiped/{number}");
            placed_stream(cluster, 1, &stream).await?;
            streams.push(stream);
        }
        commands(cluster, "/wiped/more", 150).await?;
        let index = applied(cluster, 1).await?;
        let before = cluster.api(1).node(2).await?;
        cluster.kill(2);
        let lost = identity(cluster, 2)?;
        cluster.world.disk(&machine(2)).wipe();
        cluster.restart(2).await?;
        caught_up(cluster, 2, index).await?;
        // It is a new Raft member, and got its state from a snapshot.
        ensure!(identity(cluster, 2)? != lost, "the wiped node kept its Raft identity");
        ensure!(installed(cluster, 2).await? > 0.0, "the node caught up without a snapshot");
        let after = cluster.api(1).node(2).await?;
        ensure!(after["epoch"].as_u64() > before["epoch"].as_u64(), "{before} became {after}");
        for stream in &streams {
            cluster.expect_content(stream, &format!("first of {stream}\n")).await?;
            cluster.client().append(url(2, stream), "again\n").await?;
        }
        Ok(())
    });
}

/// The number of snapshots that a node has installed from the leader since it started.
async fn installed(cluster: &Cluster, id: u64) -> Result<f64> {
    cluster.api(id).metric("headwater_raft_snapshots_installed_total").await
}

/// Cases: RFT-01.
#[test]
fn a_crash_during_compaction_is_survived() {
    scenario(async |cluster| {
        start_compacting(cluster).await?;
        for point in ["raft.snapshot.written", "raft.log.purge"] {
            cluster.fail_point(2, point, "exit");
            let mut round = 0;
            while !cluster.has_crashed(2) {
                ensure!(round < 40, "{point} was never reached");
                commands(cluster, &format!("/crash/{point}/{round}"), 25).await?;
                round += 1;
            }
            let index = applied(cluster, 1).await?;
            cluster.kill(2);
            cluster.restart(2).await?;
            caught_up(cluster, 2, index).await?;
        }
        // Restart all nodes once more.
        restart_all(cluster).await?;
        cluster.assert_converged().await;
        Ok(())
    });
}
