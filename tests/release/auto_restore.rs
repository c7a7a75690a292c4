//! The current build continues a single node that a release ran with `--auto-restore`.

use crate::fixtures::{Release, test_releases};
use crate::restore::restore_from_archive;
use crate::sandbox::{Sandbox, Server};
use crate::storage::VOLATILE;
use crate::transcript::Replay;
use anyhow::{Context, Result, ensure};
use headwater_harness::{Client, eventually, files_below};
use headwater_node_metadata::version::OLDEST_SERVED;
use std::fs;

test_releases!(
    [e64c2242, b79ebaf6]: restarts_a_killed_node,
    replaces_a_killed_node,
    restores_a_killed_node_by_hand,
    restarts_after_interrupted_restores,
    replaces_a_node_after_interrupted_restores,
    restores_by_hand_after_interrupted_restores,
    remembers_which_labels_were_overridden,
);

/// The files of a killed node, after several restores. Also the name of the transcript.
const KILLED: &str = "wal-restored";
/// The same files after two more restores that were killed. Each has left its record and an archive to delete.
const INTERRUPTED: &str = "wal-restoring";

async fn replay(sandbox: &Sandbox, server: &Server) -> Result<()> {
    let version = server.parts.metadata.view().version();
    assert_eq!(version, OLDEST_SERVED, "a start must not finalize a later version");
    Replay { sandbox, server: Some(server), volatile: VOLATILE }.run(KILLED).await
}

async fn wait_for_cleanup(sandbox: &Sandbox) -> Result<()> {
    let store = sandbox.root().join("store");
    eventually("the cleanup of earlier restores", || async {
        let records = files_below(&store.join("restores"));
        ensure!(records.is_empty(), "{records:?}");
        let mut archives = Vec::new();
        for archive in fs::read_dir(store.join("meta"))? {
            let archive = archive?.path();
            if !files_below(&archive.join("snapshots")).is_empty() {
                archives.push(archive);
            }
        }
        ensure!(archives.len() == 1, "{archives:?}");
        Ok(())
    })
    .await
}

async fn serve_and_check(sandbox: &Sandbox) -> Result<()> {
    let server = sandbox.serve(1, |_| ()).await?;
    wait_for_cleanup(sandbox).await?;
    replay(sandbox, &server).await
}

async fn restart(release: Release, name: &str) -> Result<()> {
    serve_and_check(&Sandbox::restore(release, name).await?).await
}

async fn replace(release: Release, name: &str) -> Result<()> {
    let sandbox = Sandbox::restore(release, name).await?;
    fs::remove_dir_all(sandbox.root().join("data-1"))?;
    serve_and_check(&sandbox).await
}

/// Runs `headwater restore`, and then a node without the flag.
async fn restore_by_hand(release: Release, name: &str) -> Result<()> {
    let sandbox = Sandbox::restore(release, name).await?;
    restore_from_archive(&sandbox).await?;
    fs::remove_file(sandbox.root().join("flags"))?;
    let server = sandbox.serve(1, |_| ()).await?;
    replay(&sandbox, &server).await
}

async fn restarts_a_killed_node(release: Release) -> Result<()> {
    restart(release, KILLED).await
}

async fn replaces_a_killed_node(release: Release) -> Result<()> {
    replace(release, KILLED).await
}

async fn restores_a_killed_node_by_hand(release: Release) -> Result<()> {
    restore_by_hand(release, KILLED).await
}

async fn restarts_after_interrupted_restores(release: Release) -> Result<()> {
    restart(release, INTERRUPTED).await
}

async fn replaces_a_node_after_interrupted_restores(release: Release) -> Result<()> {
    replace(release, INTERRUPTED).await
}

async fn restores_by_hand_after_interrupted_restores(release: Release) -> Result<()> {
    restore_by_hand(release, INTERRUPTED).await
}

/// The node has neither label, but an operator has overridden only `zone=a`.
async fn remembers_which_labels_were_overridden(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, INTERRUPTED).await?;
    let labels = [("zone".into(), "a".into()), ("rack".into(), "r1".into())];
    let server = sandbox.serve(1, |config| config.node.label = vec![labels.into()]).await?;
    eventually("the label of the changed flag", || async {
        let node = Client::new().get(server.url("/admin/nodes/1")).send().await?.json()?;
        let labels = node["labels"].as_object().context("no labels")?;
        ensure!(labels.contains_key("rack") && node["labels"]["zone"] != "a", "{node}");
        Ok(())
    })
    .await
}
