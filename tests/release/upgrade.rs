//! The release's data survives finalizing, a restart, and a restore from the store alone.

use crate::fixtures::{Release, test_releases};
use crate::restore::restore_from_archive;
use crate::sandbox::{Sandbox, Server};
use crate::storage::VOLATILE;
use crate::transcript::Replay;
use anyhow::Result;
use headwater_harness::{Admin, Client};
use headwater_node_metadata::version::{LATEST, OLDEST_SERVED, V14};
use headwater_node_server::config::WalForm;
use serde_json::{Value, json};
use std::time::Duration;

test_releases!([until_7075317b, r2e83b061, b79ebaf6]: finalizes_and_restores_a_node_with_a_file_wal);
test_releases!(since_089f542: finalizes_and_restores_a_node_with_an_object_wal);
test_releases!([since_d5eec1cb, b79ebaf6]: finalizes_and_restores_a_node_with_a_wal_store);
test_releases!([e64c2242, b79ebaf6]: finalizes_and_restores_a_single_node);

const REMINDER: &str = "`headwater upgrade finalize`";

fn admin(server: &Server) -> Admin {
    let [_, url, _] = server.urls();
    Admin::new(Client::new(), url)
}

async fn finalize(sandbox: &Sandbox, server: &Server) -> Result<()> {
    let (admin, version) = (admin(server), sandbox.release.cluster_version.max(OLDEST_SERVED));
    let run = async |args: &[&str]| sandbox.cli(&[args, &["--admin", admin.base()]].concat()).await;
    let status: Value = run(&["upgrade", "status", "--json"]).await?.parse()?;
    let node = json!({ "id": 1, "min_version": V14, "max_version": LATEST, "error": null });
    assert_eq!(status, json!({ "cluster_version": version, "latest_version": LATEST, "nodes": [node] }));
    assert_eq!(run(&["cluster"]).await?.contains(REMINDER), version < LATEST);

    // Only an upgrade adds an entry.
    let before = if version < LATEST { server.parts.metadata.view().index() } else { 0 };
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

async fn finalize_and_restore(release: Release, name: &str, form: WalForm) -> Result<()> {
    let sandbox = Sandbox::restore(release, name).await?;
    let serve = || {
        sandbox.serve(1, |config| {
            config.storage.wal_form = form;
            // Recovery after a restart waits for the previous session's lease.
            config.cluster.evict_after = Duration::from_secs(5);
        })
    };
    finalize(&sandbox, &serve().await?).await?;

    let server = serve().await?;
    assert_eq!(admin(&server).cluster().await?["cluster_version"], LATEST);
    Replay { sandbox: &sandbox, server: Some(&server), volatile: VOLATILE }.run_reads(name).await?;
    drop(server);

    restore_from_archive(&sandbox).await?;
    let server = serve().await?;
    Replay { sandbox: &sandbox, server: Some(&server), volatile: VOLATILE }.run(name).await
}

async fn finalizes_and_restores_a_node_with_a_file_wal(release: Release) -> Result<()> {
    finalize_and_restore(release, "wal-files", WalForm::Files).await
}

async fn finalizes_and_restores_a_node_with_an_object_wal(release: Release) -> Result<()> {
    finalize_and_restore(release, "wal-objects", WalForm::Objects).await
}

async fn finalizes_and_restores_a_node_with_a_wal_store(release: Release) -> Result<()> {
    finalize_and_restore(release, "wal-store", WalForm::Files).await
}

async fn finalizes_and_restores_a_single_node(release: Release) -> Result<()> {
    finalize_and_restore(release, "wal-restored", WalForm::Files).await
}
