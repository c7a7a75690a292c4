//! A node id has one process: the later epoch wins, and the earlier process ends with code 3. These tests check what
//! the processes log. The simulation has the epochs that are rejected.

use anyhow::{Context, Result, ensure};
use headwater_harness::node::Ended;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Cluster, eventually, reads_everywhere, run};

const HOUR_BACK: (&str, &str) = ("HEADWATER_FAULT_CLOCK_OFFSET_MS", "-3600000");

async fn epoch(cluster: &Cluster, id: u64) -> Result<u64> {
    let node = cluster.node(1).admin().node(id).await?;
    node["epoch"].as_u64().context("a node without an epoch")
}

/// Waits until node 1 sees a later epoch for the node.
async fn registers_after(cluster: &Cluster, id: u64, before: u64) -> Result<()> {
    eventually("a later epoch", || async {
        let now = epoch(cluster, id).await?;
        ensure!(now > before, "the epoch went from {before} to {now}");
        Ok(())
    })
    .await
}

/// Cases: OWN-01.
#[test]
fn a_second_process_replaces_the_first() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let stream = "/registration/taken-over";
        cluster.client().create(cluster.url(1, stream)).await?;
        cluster.client().append(cluster.url(1, stream), "before\n").await?;
        let before = epoch(&cluster, 2).await?;
        let twin = cluster.twin(2).await?;
        twin.start().await?;
        let ended = cluster.node(2).wait_exit(WAIT_TIMEOUT).await?;
        ensure!(ended == Ended::Code(3), "the first process ended with {ended:?}");
        let log = cluster.node(2).log_since_start();
        ensure!(log.contains("a later process of this node"), "the cause is not logged: {log}");
        registers_after(&cluster, 2, before).await?;
        let node = cluster.node(1).admin().node(2).await?;
        ensure!(node["address"] == twin.base(), "node 2 is at {}", node["address"]);
        let listed = cluster.node(1).admin().nodes().await?;
        ensure!(listed.iter().filter(|n| n["id"] == 2).count() == 1, "node 2 is listed twice");
        // The second process serves the streams of the first.
        cluster.client().append(twin.url(stream), "after\n").await?;
        reads_everywhere(&cluster, stream, b"before\nafter\n").await?;
        let read = cluster.client().read_all(&twin.url(stream)).await?;
        ensure!(read == "before\nafter\n", "through the second process: {read:?}");
        cluster.same_state().await.map(|_| ())
    });
}

#[test]
fn a_node_restarts_after_its_clock_is_set_back() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let (node, registered) = (cluster.node(2), epoch(&cluster, 2).await?);
        node.terminate().await?;
        node.configure(|settings| {
            settings.env.insert(HOUR_BACK.0.to_owned(), HOUR_BACK.1.to_owned());
        });
        node.start().await?;
        ensure!(node.log_since_start().contains("the clock is behind"), "{}", node.last_lines(20));
        registers_after(&cluster, 2, registered).await
    });
}
