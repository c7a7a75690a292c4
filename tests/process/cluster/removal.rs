//! `headwater remove` and `headwater readmit`. Failures and races are in `tests/simulation`.

use anyhow::{Result, ensure};
use headwater_harness::node::Ended;
use headwater_harness::{Node, REQUEST_TIMEOUT, run};

async fn expect_removed(node: &Node) -> Result<()> {
    let (ended, log) = (node.wait_exit(REQUEST_TIMEOUT).await?, node.log_since_start());
    let remedy = format!("headwater readmit {}", node.id());
    ensure!(ended == Ended::Code(4) && log.contains(&remedy), "{ended:?}: {log}");
    Ok(())
}

#[test]
fn removed_nodes_return_only_when_readmitted() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().slots(&[1, 0, 0]).start().await?;
        let [first, second, third] = [1, 2, 3].map(|id| cluster.node(id));
        cluster.client().create(first.url("/s")).await?;
        cluster.client().append(first.url("/s"), "kept").await?;
        second.command(&["slots", "2", "1"]).await?;

        third.kill().await?;
        second.command(&["remove", "3", "--force"]).await?;
        ensure!(first.command(&["remove", "1"]).await?.contains("removed"));
        expect_removed(first).await?;
        ensure!(cluster.client().read_all(&second.url("/s")).await? == "kept");
        ensure!(second.try_command(&["remove", "2"]).await?.status.code() == Some(1));

        third.wipe()?;
        third.spawn()?;
        expect_removed(third).await?;
        second.command(&["readmit", "3"]).await?;
        third.start().await
    });
}

/// A StatefulSet restarts a removed pod until it is scaled in, and keeps its volume.
#[test]
fn a_removed_node_returns_with_its_old_directory() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        let [first, third] = [1, 3].map(|id| cluster.node(id));
        first.command(&["remove", "3"]).await?;
        expect_removed(third).await?;

        third.spawn()?;
        expect_removed(third).await?;
        first.command(&["readmit", "3"]).await?;
        third.start().await
    });
}
