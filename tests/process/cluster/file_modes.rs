//! What nodes and commands create is closed to other users.

use anyhow::{Result, ensure};
use headwater_harness::{placed_stream, run};
use std::path::Path;
use tokio::process::Command;

/// Fails if other users have any permission for something at or below `path`.
pub async fn expect_private(path: &Path) -> Result<()> {
    let is_open = ["-perm", "-o=r", "-o", "-perm", "-o=w", "-o", "-perm", "-o=x"];
    let found = Command::new("find").arg(path).args(is_open).output().await?;
    ensure!(found.status.success() && found.stdout.is_empty(), "{found:?}");
    Ok(())
}

#[test]
fn the_store_the_data_directory_and_a_backup_are_private() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().prepare().await?;
        let node = cluster.node(1);
        let created = cluster.dir().join("created");
        node.configure(|settings| {
            settings.store = created.join("store").display().to_string();
            settings.data = created.join("data");
        });
        node.start().await?;
        placed_stream(&cluster, node, "/s").await?;

        let env = Default::default();
        let admin = node.admin();
        let backup = created.join("backup").display().to_string();
        let restored = created.join("restored").display().to_string();
        super::backup::headwater(0, &["backup", "--to", &backup, "--admin", admin.base()], &env).await?;
        let restore = ["restore", "--node-id=1", "--data", &restored, "--store", &backup, "--yes"];
        super::backup::headwater(0, &restore, &env).await?;

        node.kill().await?;
        expect_private(&created).await
    });
}
