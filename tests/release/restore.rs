//! The current build verifies and restores the archive and the backup that a release wrote.

use crate::fixtures::{Release, test_releases};
use crate::sandbox::Sandbox;
use crate::storage::VOLATILE;
use crate::transcript::Replay;
use anyhow::Result;
use headwater_node_server::config::WalForm;
use std::fs;

test_releases!(
    [since_3b67e78, da8f3764, e64c2242, r7075317b, r2e83b061, b79ebaf6]: restores_an_archive_with_a_file_wal,
    verifies_and_restores_a_backup,
);
test_releases!(since_3b67e78: restores_an_archive_with_an_object_wal);
test_releases!([since_d5eec1cb, b79ebaf6]: restores_an_archive_with_a_wal_store);
test_releases!(since_d5eec1cb: restores_an_archive_on_postgres);
test_releases!(da8f3764: restores_a_snapshot_in_parts);

/// Erases the data directory of node 1, verifies the store and rebuilds the directory from it.
pub async fn restore_from_archive(sandbox: &Sandbox) -> Result<()> {
    fs::remove_dir_all(sandbox.root().join("data-1"))?;
    let (store, wal_store) = (format!("--store={}", sandbox.store_url()), sandbox.wal_store_flag());
    let stores = Vec::from_iter([store.as_str()].into_iter().chain(wal_store.as_deref()));
    sandbox.cli(&[&["verify"], &stores[..]].concat()).await?;
    let restore = ["restore", "--yes", "--data=data-1", "--node-id=1", "--cluster-secret-file=secret"];
    sandbox.cli(&[&restore, &stores[..]].concat()).await.map(drop)
}

async fn restore_and_replay(release: Release, name: &str, form: WalForm) -> Result<()> {
    let sandbox = Sandbox::restore(release, name).await?;
    restore_from_archive(&sandbox).await?;
    let server = sandbox.serve(1, |config| config.storage.wal_form = form).await?;
    Replay { sandbox: &sandbox, server: Some(&server), volatile: VOLATILE }.run(name).await
}

async fn restores_an_archive_with_a_file_wal(release: Release) -> Result<()> {
    restore_and_replay(release, "wal-files", WalForm::Files).await
}

async fn restores_an_archive_with_an_object_wal(release: Release) -> Result<()> {
    restore_and_replay(release, "wal-objects", WalForm::Objects).await
}

async fn restores_an_archive_with_a_wal_store(release: Release) -> Result<()> {
    restore_and_replay(release, "wal-store", WalForm::Files).await
}

async fn restores_an_archive_on_postgres(release: Release) -> Result<()> {
    restore_and_replay(release, "wal-postgres", WalForm::Objects).await
}

async fn restores_a_snapshot_in_parts(release: Release) -> Result<()> {
    restore_and_replay(release, "wal-aged", WalForm::Objects).await
}

async fn verifies_and_restores_a_backup(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, "backup").await?;
    Replay { sandbox: &sandbox, server: None, volatile: &[] }.run("backup-restore").await?;
    let server = sandbox.serve(1, |_| ()).await?;
    // A restore advances ids by a random amount. That changes ETags, and the offsets of later appends.
    let volatile = &[VOLATILE, &["etag"]].concat();
    let replay = Replay { sandbox: &sandbox, server: Some(&server), volatile };
    replay.run_reads("backup").await?;
    Replay { volatile: &[volatile, &["stream-next-offset"][..]].concat(), ..replay }.run_rest("backup").await
}
