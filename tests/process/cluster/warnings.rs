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

#[test]
fn commands_warn_before_they_write_to_the_store_of_another_user() {
    const WARNING: &str = "belong to uid 4242";
    // Only root can give a file away. `host/cli` has a unit test that any user can run.
    if !rustix::process::geteuid().is_root() {
        return;
    }

    run(async {
        let cluster = cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        let back_up = async |name: &str| -> Result<String> {
            let output =
                node.try_command(&["backup", "--to", &cluster.dir().join(name).to_string_lossy()]).await?;
            ensure!(output.status.success(), "{output:?}");
            Ok(String::from_utf8(output.stderr)?)
        };
        ensure!(!back_up("own").await?.contains("warning"));

        std::os::unix::fs::chown(cluster.store_dir().join("cluster"), Some(4242), None)?;
        let printed = back_up("new").await?;
        ensure!(printed.lines().next().is_some_and(|line| line.contains(WARNING)), "{printed}");

        node.restart_hard().await?;
        expect_in_log(node, WARNING).await?;

        node.kill().await?;
        node.wipe()?;
        let unconfirmed = String::from_utf8(node.restore(&[], "").await?.stderr)?;
        ensure!(unconfirmed.contains(WARNING) && unconfirmed.contains("--yes"), "{unconfirmed}");
        Ok(())
    });
}
