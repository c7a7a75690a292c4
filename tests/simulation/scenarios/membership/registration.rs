//! A node id has one process. A restart gets a later epoch, and a process with a lower epoch or a copied data
//! directory is rejected.

use crate::harness::operator::{placed_stream, start};
use crate::harness::{CLIENT_PORT, Cluster, PEER_PORT, machine, next, url};
use crate::scenarios::scenario;
use anyhow::{Result, bail, ensure};
use headwater_harness::eventually;
use headwater_harness::load::Shape;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_node_env::sim::Offsets;
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

const HOUR_MS: i64 = 3_600_000;

/// Runs a process of `node` on the machine `host`, and returns the error with which it must end.
async fn refusal(cluster: &mut Cluster, host: &str, node: u64) -> Result<String> {
    let mut config = cluster.config(node);
    config.client.advertise = Some(format!("http://{host}:{CLIENT_PORT}"));
    config.cluster.join = vec![format!("{}:{PEER_PORT}", machine(next(node)))];
    let started = cluster.launch(host, config);
    match timeout(WAIT_TIMEOUT, async { started.await?.wait().await }).await? {
        Ok(exit) => bail!("the process on {host} ended with {exit:?}"),
        Err(error) => Ok(error.to_string()),
    }
}

/// Waits until node 1 sees a later epoch for the node.
async fn registers_after(cluster: &Cluster, id: u64, before: u64) -> Result<()> {
    eventually("a later epoch", || async {
        let now = cluster.session_epoch(1, id).await?;
        ensure!(now > before, "the epoch went from {before} to {now}");
        Ok(())
    })
    .await
}

#[test]
fn a_lower_epoch_with_an_empty_directory_is_rejected() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let registered = cluster.session_epoch(1, 2).await?;
        cluster.stop(2).await;
        cluster.world.disk("n2").wipe();
        cluster.world.set_offsets("n2", Offsets { wall_ms: -HOUR_MS, ..Offsets::default() });
        let printed = refusal(cluster, "n2", 2).await?;
        ensure!(printed.contains(&registered.to_string()), "the registered epoch is not named: {printed}");
        let offered = printed.split(|c: char| !c.is_ascii_digit()).filter_map(|n| n.parse::<u64>().ok());
        let hour = HOUR_MS.unsigned_abs();
        ensure!(
            offered.clone().any(|epoch| epoch + hour / 2 < registered && epoch + 2 * hour > registered),
            "the offered epoch is not named: {printed}"
        );
        ensure!(printed.contains("Correct the clock"), "no remedy is named: {printed}");
        ensure!(cluster.session_epoch(1, 2).await? == registered, "the refused process registered");
        // With the clock corrected, the node starts.
        cluster.world.set_offsets("n2", Offsets::default());
        cluster.restart(2).await?;
        registers_after(cluster, 2, registered).await
    });
}

#[test]
fn a_lower_epoch_cannot_take_over() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let stream = "/registration/kept";
        let owner = placed_stream(cluster, 1, stream).await?;
        let registered = cluster.session_epoch(1, owner).await?;
        cluster.world.set_offsets("twin", Offsets { wall_ms: -HOUR_MS, ..Offsets::default() });
        refusal(cluster, "twin", owner).await?;
        ensure!(cluster.running().contains(&owner), "the first process exited");
        ensure!(cluster.session_epoch(1, owner).await? == registered, "the earlier epoch registered");
        cluster.client().append(url(owner, stream), "goes on\n").await?;
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn a_restart_raises_the_epoch_and_keeps_streams() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let stream = "/registration/restarted";
        let owner = placed_stream(cluster, 1, stream).await?;
        let before = cluster.api(owner).node(owner).await?["epoch"].as_u64();
        cluster.kill(owner);
        cluster.restart(owner).await?;
        let after = cluster.api(owner).node(owner).await?["epoch"].as_u64();
        ensure!(after > before, "from {before:?} to {after:?}");
        let append = format!("first of {stream}\nsecond\n");
        cluster.client().append(url(owner, stream), "second\n").await?;
        cluster.expect_content(stream, &append).await?;
        eventually("the same owner", || async {
            let now = cluster.api(1).stream(stream).await?["owner"].as_u64();
            ensure!(now == Some(owner), "{now:?} instead of {owner}");
            Ok(())
        })
        .await?;
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: OWN-01.
#[test]
fn a_copy_of_a_running_node_is_rejected() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let pause = Duration::from_millis(100);
        let load = cluster.start_load(Shape { pause, ..Shape::default() }).await?;
        load.progress(50).await?;
        let leader = cluster.wait_for_leader().await;
        for id in [leader, next(leader)] {
            let before = cluster.session_epoch(id, id).await?;
            let twin = format!("twin{id}");
            let disk = cluster.world.disk(&twin);
            disk.make_dir(Path::new("/data"));
            disk.restore(cluster.world.disk(&machine(id)).image());
            let printed = refusal(cluster, &twin, id).await?;
            for words in ["the data directory is a copy", "empty --data directory"] {
                ensure!(printed.contains(words), "{words:?} is missing: {printed}");
            }
            let duplicates = cluster.api(id).metric("headwater_raft_duplicates_total").await?;
            ensure!(duplicates >= 1.0, "node {id} did not detect its copy");
            ensure!(cluster.session_epoch(id, id).await? == before, "node {id} has another session");
            load.progress(50).await?;
        }
        cluster.verify_load(load).await?;
        Ok(())
    });
}
