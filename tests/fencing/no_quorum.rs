//! What an operator sees when the quorum is lost.

use anyhow::ensure;
use headwater_harness::{eventually, run};

#[test]
fn quorum_loss_is_reported_in_the_log_and_by_the_cli() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let node = cluster.node(1);
        for id in [2, 3] {
            cluster.node(id).kill().await?;
        }
        eventually("the quorum loss to be reported", || async {
            let status = node.admin().cluster().await?;
            ensure!(status["quorum"] == false, "{status}");
            ensure!(node.log().contains("quorum lost"), "not logged");
            Ok(())
        })
        .await?;
        let output = node.command(&["cluster"]).await?;
        ensure!(output.contains("without a quorum"), "{output}");
        Ok(())
    });
}
