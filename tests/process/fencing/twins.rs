//! Two processes with the same node identity, as after copying a data directory or a machine. The one that was
//! replaced exits as soon as it learns of the other.

use anyhow::{Context, Result, ensure};
use headwater_harness::node::Ended;
use headwater_harness::ownership::{Lines, append_with_retries, epoch, owned_by};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Client, Cluster, Node, eventually, run};

/// A second process for a node, with its own ports and a copy of the data directory. The original is paused for
/// the copy, like a machine for a snapshot, and stays paused.
async fn copy_of(cluster: &Cluster, id: u64) -> Result<Node> {
    let (node, twin) = (cluster.node(id), cluster.twin(id).await?);
    node.pause()?;
    node.copy_data(&twin.settings().data)?;
    Ok(twin)
}

/// The number of duplicate processes that these nodes have detected.
async fn duplicates(nodes: &[&Node]) -> Result<f64> {
    let mut seen = 0.0;
    for node in nodes {
        seen += node.admin().metric("headwater_raft_duplicates_total").await?;
    }
    Ok(seen)
}

/// The copy starts while the original is paused, and replaces it. Then the original resumes.
async fn resumes_after_replacement(cluster: &Cluster, id: u64) -> Result<()> {
    let stream = &format!("/twins/{id}");
    let (first, node) = (owned_by(cluster, id, stream).await?, cluster.node(id));
    let mut lines = Lines::default();
    for _ in 0..20 {
        lines.append(cluster.client(), node.url(stream)).await?;
    }
    let live = node.url(&format!("{stream}?offset=now&live=sse"));
    let reader = tokio::spawn(async move { Client::new().get(live).limit(WAIT_TIMEOUT).send().await });
    eventually("the reader", || async {
        ensure!(node.admin().metric("headwater_http_live_readers").await? >= 1.0, "none");
        Ok(())
    })
    .await?;
    let before = epoch(cluster, id, id).await?;
    let twin = copy_of(cluster, id).await?;
    twin.start().await?;
    let others: Vec<&Node> = cluster.running().filter(|other| other.id() != id).collect();
    for other in &others {
        append_with_retries(cluster, &mut lines, other.url(stream)).await?;
    }
    append_with_retries(cluster, &mut lines, twin.url(stream)).await?;
    node.resume()?;
    // The original learns that it was replaced, although it receives no requests.
    let ended = node.wait_exit(WAIT_TIMEOUT).await?;
    ensure!(ended == Ended::Code(3), "the first process ended with {ended:?}");
    let printed = node.log_since_start();
    ensure!(printed.contains("a later process"), "the cause is not logged: {printed}");
    let closed = tokio::time::timeout(WAIT_TIMEOUT, reader).await.context("its reader hangs")??;
    drop(closed);
    eventually("the other nodes to see the copy", || async {
        let info = others[0].admin().node(id).await?;
        ensure!(info["address"] == twin.base() && info["epoch"].as_u64() > Some(before), "{info}");
        let noticed = duplicates(&others).await? + duplicates(&[&twin]).await?;
        ensure!(noticed >= 1.0, "no node detected the first process");
        Ok(())
    })
    .await?;
    for _ in 0..20 {
        append_with_retries(cluster, &mut lines, twin.url(stream)).await?;
    }
    lines.verify(cluster, stream, &first).await?;
    // The original restarts and now has the later epoch.
    ensure!(twin.terminate().await? == Ended::Code(0), "the copy did not exit cleanly");
    node.start().await?;
    append_with_retries(cluster, &mut lines, node.url(stream)).await?;
    lines.verify(cluster, stream, &first).await
}

/// Cases: OWN-01.
#[test]
fn a_node_replaced_by_its_copy_exits() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let follower = 1 + cluster.leader().await? % 3;
        resumes_after_replacement(&cluster, follower).await.context("a follower")?;
        resumes_after_replacement(&cluster, cluster.leader().await?).await.context("the leader")?;
        cluster.settled().await?;
        Ok(())
    });
}
