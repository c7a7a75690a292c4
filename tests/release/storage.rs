//! The current build recovers what the release left after `kill -9`, and serves it as the release did.

use crate::fixtures::{Release, test_releases};
use crate::sandbox::Sandbox;
use crate::transcript::Replay;
use anyhow::{Result, ensure};
use headwater_node_metadata::Digest;
use headwater_node_server::config::WalForm;
use std::time::Duration;

test_releases!([until_7075317b, r2e83b061, b79ebaf6]: recovers_a_node_with_a_file_wal);
test_releases!(since_089f542: recovers_a_node_with_an_object_wal);
test_releases!([since_d5eec1cb, b79ebaf6]: recovers_a_node_with_a_wal_store);
test_releases!(since_d5eec1cb: recovers_a_node_on_postgres);
test_releases!(since_f6034de6: keeps_a_node_set_aside_and_a_policy_on_probation);
test_releases!(da8f3764: recovers_idle_streams_old_runs_and_layered_checkpoints);

/// Messages, and values that belong to the new process. Data, offsets and signing keys must match exactly.
pub const VOLATILE: &[&str] = &[
    "detail",
    "message",
    "body.lifted",
    "address",
    "jwks_url",
    "epoch",
    "load",
    "token",
    "wake_id",
    "assigned",
    "placed",
    "opened",
    "end",
    "body.activated_index",
    "settings.version",
    "wal_store",
];

async fn recover(release: Release, name: &str, form: WalForm) -> Result<()> {
    let sandbox = Sandbox::restore(release, name).await?;
    let server = sandbox.serve(1, |config| config.storage.wal_form = form).await?;

    let view = server.parts.metadata.view();
    let default = view.policy_by_name("least-ratio").map(|policy| policy.digest);
    ensure!(default.is_none_or(Digest::is_default_policy), "{default:?} is not known as the default policy");

    Replay { sandbox: &sandbox, server: Some(&server), volatile: VOLATILE }.run(name).await
}

async fn recovers_a_node_with_a_file_wal(release: Release) -> Result<()> {
    recover(release, "wal-files", WalForm::Files).await
}

async fn recovers_a_node_with_an_object_wal(release: Release) -> Result<()> {
    recover(release, "wal-objects", WalForm::Objects).await
}

async fn recovers_a_node_with_a_wal_store(release: Release) -> Result<()> {
    recover(release, "wal-store", WalForm::Files).await
}

async fn recovers_a_node_on_postgres(release: Release) -> Result<()> {
    recover(release, "wal-postgres", WalForm::Objects).await
}

async fn recovers_idle_streams_old_runs_and_layered_checkpoints(release: Release) -> Result<()> {
    recover(release, "wal-aged", WalForm::Objects).await
}

async fn keeps_a_node_set_aside_and_a_policy_on_probation(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, "set-aside").await?;
    // Its dead learners block the step to version 22 until the leader drops them, after 12 times this.
    let server = sandbox.serve(1, |config| config.cluster.evict_after = Duration::from_secs(2)).await?;
    Replay { sandbox: &sandbox, server: Some(&server), volatile: VOLATILE }.run("set-aside").await
}
