//! The release's data survives finalizing, a restart, and a restore from the store alone.

use crate::sandbox::{Sandbox, Server};
use crate::storage::VOLATILE;
use crate::transcript::Replay;
use anyhow::{Result, ensure};
use headwater_harness::{Admin, Client};
use headwater_metadata::version::{LATEST, V14};
use headwater_node::config::WalForm;
use serde_json::{Value, json};
use std::fs;
use std::time::Duration;

const REMINDER: &str = "`headwater upgrade finalize`";

fn admin(server: &Server) -> Admin {
    let [_, url, _] = server.urls();
    Admin::new(Client::new(), url)
}

/// Runs a command that must succeed and returns its output.
async fn cli(sandbox: &Sandbox, args: &[&str]) -> Result<String> {
    let output = sandbox.command().args(args).output().await?;
    ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

async fn finalize(sandbox: &Sandbox, server: &Server) -> Result<()> {
    let admin = admin(server);
    let run = async |args: &[&str]| cli(sandbox, &[args, &["--admin", admin.base()]].concat()).await;
    let status: Value = run(&["upgrade", "status", "--json"]).await?.parse()?;
    let node = json!({ "id": 1, "min_version": V14, "max_version": LATEST, "error": null });
    assert_eq!(status, json!({ "cluster_version": V14, "latest_version": LATEST, "nodes": [node] }));
    assert!(run(&["cluster"]).await?.contains(REMINDER));
    assert!(!sandbox.root().join("store/meta").exists(), "archiving began before finalizing");

    let before = server.parts.metadata.view().index();
    let finalized: Value = run(&["upgrade", "finalize", "--json"]).await?.parse()?;
    assert_eq!(finalized["cluster_version"], LATEST);
    assert!(finalized["archived_index"].as_u64() > Some(before), "{finalized}");
    assert!(admin.cluster().await?["archived_index"].as_u64() > Some(before));
    assert!(admin.metric("headwater_archived_index").await? > before as f64);
    assert_eq!(admin.metric("headwater_cluster_version").await?, f64::from(LATEST));
    let repeated = run(&["upgrade", "finalize"]).await?;
    assert!(repeated.starts_with(&format!("cluster version {LATEST};")), "{repeated}");
    assert!(!run(&["cluster"]).await?.contains(REMINDER));
    Ok(())
}

async fn finalize_and_restore(name: &str, form: WalForm) -> Result<()> {
    let sandbox = Sandbox::restore(name)?;
    let serve = || {
        sandbox.serve(1, |config| {
            config.wal_form = form;
            // Recovery after a restart waits for the previous session's lease.
            config.evict_after = Duration::from_secs(5);
        })
    };
    finalize(&sandbox, &serve().await?).await?;

    let server = serve().await?;
    assert_eq!(admin(&server).cluster().await?["cluster_version"], LATEST);
    Replay { sandbox: &sandbox, server: Some(&server), volatile: VOLATILE }.run_reads(name).await?;
    drop(server);

    fs::remove_dir_all(sandbox.root().join("data-1"))?;
    let store = format!("--store={}", sandbox.store_url());
    cli(
        &sandbox,
        &["restore", &store, "--data=data-1", "--node-id=1", "--cluster-secret-file=secret", "--yes"],
    )
    .await?;
    let server = serve().await?;
    Replay { sandbox: &sandbox, server: Some(&server), volatile: VOLATILE }.run(name).await
}

#[tokio::test]
async fn finalizes_and_restores_a_node_with_a_file_wal() -> Result<()> {
    finalize_and_restore("wal-files", WalForm::Files).await
}

#[tokio::test]
async fn finalizes_and_restores_a_node_with_an_object_wal() -> Result<()> {
    finalize_and_restore("wal-objects", WalForm::Objects).await
}
