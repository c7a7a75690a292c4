//! The `headwater transfer` command.

use super::drains::refused;
use crate::harness::operator::{add_latency, placed_stream, start};
use crate::harness::url;
use crate::scenarios::scenario;
use anyhow::ensure;
use headwater_harness::eventually;

#[test]
fn transfer_waits_for_open_and_unopened_streams() {
    scenario(async |cluster| {
        add_latency(cluster, 3);
        start(cluster, 3).await?;
        let (open, fresh) = ("/moves/open", "/moves/fresh");
        let owner = placed_stream(cluster, 1, open).await?;
        let target = 1 + owner % 3;
        // Through the node that is neither source nor target.
        let third = 1 + (owner + 1) % 3;
        let printed =
            cluster.command(third, &["transfer", open, "--to", &target.to_string(), "--wait"]).await?;
        assert_eq!(printed, format!("{open} is on node {target}\n"));
        ensure!(cluster.agreed_owner(open).await? == target, "it is not on node {target}");
        // The target opens the stream without any client request.
        let info = cluster.wait_for_stream(target, open, |it| it["ownership"] == "opened");
        ensure!(info.await?["owner"] == target, "it is open elsewhere");
        for (id, what) in [(third, "started"), (owner, "completed"), (target, "preopened")] {
            eventually(&format!("node {id} to count a move as {what}"), || async {
                let metric = format!("headwater_moves_{what}_total");
                ensure!(cluster.api(id).metric(&metric).await? >= 1.0, "none");
                Ok(())
            })
            .await?;
        }
        cluster.client().append(url(owner, open), "second\n").await?;
        cluster.expect_content(open, "first of /moves/open\nsecond\n").await?;
        // A stream that was never opened has nothing to flush.
        cluster.client().create(url(1, fresh)).await?;
        let refusal = refused(cluster, 1, &["transfer", fresh, "--to", "9"]).await?;
        ensure!(refusal.contains("node 9") && refusal.contains("`headwater nodes`"), "{refusal}");
        cluster.command(1, &["transfer", fresh, "--to", "3", "--wait"]).await?;
        cluster.client().append(url(1, fresh), "x").await?;
        ensure!(cluster.agreed_owner(fresh).await? == 3, "it is not on node 3");
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: OWN-07.
#[test]
fn a_cancelled_transfer_keeps_the_owner() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let stream = "/moves/cancelled";
        let source = placed_stream(cluster, 1, stream).await?;
        let admin = cluster.api(source);
        cluster.fail_point(source, "transfer.pending", "pause");
        cluster.command(source, &["transfer", stream, "--to", &(1 + source % 3).to_string()]).await?;
        cluster.command(source, &["transfer", stream, "--cancel"]).await?;
        let info = admin.stream(stream).await?;
        ensure!(info["transfer"].is_null() && info["owner"] == source && info["epoch"] == 1, "{info}");
        refused(cluster, source, &["transfer", stream, "--cancel"]).await?;
        Ok(())
    });
}
