//! The `headwater transfer` command.

use super::operator::{command, refused};
use anyhow::{Result, ensure};
use headwater_harness::{Node, eventually, placed_stream, reads_everywhere, run};
use serde_json::Value;

/// Waits until a node's admin API shows the stream in a matching state.
async fn shows(node: &Node, stream: &str, what: &str, is: impl Fn(&Value) -> bool) -> Result<Value> {
    eventually(&format!("{stream}: {what}"), || async {
        let info = node.admin().stream(stream).await?;
        ensure!(is(&info), "{info}");
        Ok(info)
    })
    .await
}

#[test]
fn transfer_waits_for_open_and_unopened_streams() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        let (open, fresh) = ("/moves/open", "/moves/fresh");
        let owner = placed_stream(&cluster, cluster.node(1), open).await?;
        let target = 1 + owner % 3;
        // Through the node that is neither source nor target.
        let third = 1 + (owner + 1) % 3;
        let printed =
            command(&cluster, third, &["transfer", open, "--to", &target.to_string(), "--wait"]).await?;
        assert_eq!(printed, format!("{open} is on node {target}\n"));
        ensure!(cluster.agreed_owner(open).await? == target, "it is not on node {target}");
        // The target opens the stream without any client request.
        let info = shows(cluster.node(target), open, "open at its target", |it| it["ownership"] == "opened");
        ensure!(info.await?["owner"] == target, "it is open elsewhere");
        for (id, what) in [(third, "started"), (owner, "completed"), (target, "preopened")] {
            eventually(&format!("node {id} to count a move as {what}"), || async {
                let metric = format!("headwater_moves_{what}_total");
                ensure!(cluster.node(id).admin().metric(&metric).await? >= 1.0, "none");
                Ok(())
            })
            .await?;
        }
        cluster.client().append(cluster.url(owner, open), "second\n").await?;
        reads_everywhere(&cluster, open, b"first of /moves/open\nsecond\n").await?;
        // A stream that was never opened has nothing to flush.
        cluster.client().create(cluster.url(1, fresh)).await?;
        let refusal = refused(&cluster, 1, &["transfer", fresh, "--to", "9"]).await?;
        ensure!(refusal.contains("node 9") && refusal.contains("`headwater nodes`"), "{refusal}");
        command(&cluster, 1, &["transfer", fresh, "--to", "3", "--wait"]).await?;
        cluster.client().append(cluster.url(1, fresh), "x").await?;
        ensure!(cluster.agreed_owner(fresh).await? == 3, "it is not on node 3");
        cluster.settled().await?;
        Ok(())
    });
}

/// Cases: OWN-07.
#[test]
fn a_cancelled_transfer_keeps_the_owner() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        let stream = "/moves/cancelled";
        let source = placed_stream(&cluster, cluster.node(1), stream).await?;
        let admin = cluster.node(source).admin();
        admin.arm("transfer.pending", "pause").await?;
        command(&cluster, source, &["transfer", stream, "--to", &(1 + source % 3).to_string()]).await?;
        command(&cluster, source, &["transfer", stream, "--cancel"]).await?;
        let info = admin.stream(stream).await?;
        ensure!(info["transfer"].is_null() && info["owner"] == source && info["epoch"] == 1, "{info}");
        refused(&cluster, source, &["transfer", stream, "--cancel"]).await?;
        Ok(())
    });
}
