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
