//! Warnings of settings that are valid, but probably mistakes.

use anyhow::{Result, ensure};
use headwater_harness::{Node, cluster, eventually, run};

async fn expect_in_log(node: &Node, text: &str) -> Result<()> {
    eventually(text, || async {
        ensure!(node.log_since_start().contains(text), "{}", node.last_lines(10));
        Ok(())
    })
    .await
}

#[test]
fn a_node_logs_each_way_to_a_retention_limit_of_zero() {
    run(async {
        let cluster = cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        for (name, header, limit) in [
            ("/kept", "headwater-retain-age", "1"),
            ("/by-age", "headwater-retain-age", "0"),
            ("/by-size", "headwater-retain-bytes", "0"),
            ("/by-command", "headwater-retain-bytes", "1"),
        ] {
            cluster.client().put(node.url(name)).header(header, limit).send().await?.expect(201)?;
        }
        node.command(&["retain", "/by-command", "--bytes", "0"]).await?;

        for name in ["/by-age", "/by-size", "/by-command"] {
            expect_in_log(node, &format!("--forever` stream={name:?}")).await?;
        }
        ensure!(node.log().matches("keeps nothing").count() == 3, "{}", node.log());
        Ok(())
    });
}
