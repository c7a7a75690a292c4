//! What an operator sees when the quorum is lost.

use anyhow::ensure;
use headwater_harness::{eventually, run};

#[test]
fn quorum_loss_is_reported_in_the_log_and_by_the_cli() {
    run(async {
        // Without a fixed timeout, node 2 could be evicted before node 3 dies.
        let cluster = headwater_harness::cluster!().arg("--evict-after", "5s").start().await?;
        let node = cluster.node(1);
        cluster.client().create(node.url("/a")).await?;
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

        let mut append = tokio::process::Command::new(env!("CARGO_BIN_EXE_headwater"));
        append.args(["append", "/a", "x", "--url", &node.base()]).kill_on_drop(true);
        let (append, evict) = tokio::join!(append.output(), node.try_command(&["evict", "2"]));
        for output in [append?, evict?] {
            let error = String::from_utf8(output.stderr)?;
            ensure!(error.contains("no quorum (unreachable: node 2, node 3)"), "{error}");
            ensure!(output.status.code() == Some(1), "{}", output.status);
        }
        Ok(())
    });
}
