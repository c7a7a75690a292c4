//! Failover after SIGSTOP, SIGKILL and a manual eviction.

use crate::cores::run;
use anyhow::{Result, ensure};
use headwater_harness::node::Ended;
use headwater_harness::ownership::{Lines, append_with_retries, epoch, owned_by};
use headwater_harness::sse::Events;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Cluster, eventually};

async fn wait_for_new_session(cluster: &Cluster, node: u64, old_epoch: u64) -> Result<()> {
    eventually("a new session", || async {
        ensure!(epoch(cluster, 1 + node % 3, node).await? > old_epoch, "the epoch is unchanged");
        Ok(())
    })
    .await?;
    cluster.node(node).wait_ready().await
}

/// Cases: OWN-03.
#[test]
fn owner_is_replaced_after_sigstop_and_sigkill() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let (node, other) = (cluster.node(2), cluster.node(3));
        for (stream, kill) in [("/failover/stopped", false), ("/failover/killed", true)] {
            let (first, mut lines) = (owned_by(&cluster, 2, stream).await?, Lines::default());
            append_with_retries(&cluster, &mut lines, node.url(stream)).await?;
            let before = epoch(&cluster, 2, 2).await?;
            if kill {
                node.kill().await?
            } else {
                node.pause()?
            }
            eventually("the eviction", || async {
                let info = other.admin().node(2).await?;
                ensure!(info["state"] == "evicted", "{info}");
                Ok(())
            })
            .await?;
            append_with_retries(&cluster, &mut lines, other.url(stream)).await?;
            if kill {
                node.start().await?
            } else {
                node.resume()?
            }
            append_with_retries(&cluster, &mut lines, node.url(stream)).await?;
            wait_for_new_session(&cluster, 2, before).await?;
            lines.verify(&cluster, stream, &first).await?;
        }
        Ok(())
    });
}

#[test]
fn an_evicted_node_registers_again() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let stream = "/failover/by-hand";
        let (owner, other) = (2, 3);
        let first = owned_by(&cluster, owner, stream).await?;
        let mut lines = Lines::default();
        for _ in 0..10 {
            lines.append(cluster.client(), cluster.url(owner, stream)).await?;
        }
        let before = epoch(&cluster, other, owner).await?;
        // A live reader on the owner follows the stream to its next owner.
        let live = format!("{stream}?offset=now&live=sse");
        let mut reader = Events::open(&cluster.node(owner).base(), &live).await?;
        reader.up_to_date().await?;
        cluster.node(other).admin().evict(owner).await?;
        wait_for_new_session(&cluster, owner, before).await?;
        append_with_retries(&cluster, &mut lines, cluster.url(other, stream)).await?;
        ensure!(!reader.up_to_date().await?.data.is_empty(), "the reader got no data");
        lines.verify(&cluster, stream, &first).await?;
        cluster.settled().await?;
        // With --no-rejoin the process exits instead.
        let node = cluster.node(owner);
        node.terminate().await?;
        node.configure(|settings| settings.args.push("--no-rejoin".to_owned()));
        node.start().await?;
        cluster.node(other).admin().evict(owner).await?;
        let ended = node.wait_exit(WAIT_TIMEOUT).await?;
        ensure!(ended == Ended::Code(4), "exited with {ended:?}");
        Ok(())
    });
}
