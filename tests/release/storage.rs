//! The current build recovers what the release left after `kill -9`, and serves it as the release did.

use crate::sandbox::Sandbox;
use crate::transcript::Replay;
use anyhow::Result;
use headwater_node::config::WalForm;

/// Messages, and values that belong to the new process. Data, offsets and signing keys must match exactly.
pub const VOLATILE: &[&str] = &[
    "detail", "message", "address", "jwks_url", "epoch", "load", "token", "wake_id", "assigned", "placed",
    "opened", "end",
];

async fn recover(name: &str, form: WalForm) -> Result<()> {
    let sandbox = Sandbox::restore(name)?;
    let server = sandbox.serve(1, |config| config.wal_form = form).await?;
    Replay { sandbox: &sandbox, server: Some(&server), volatile: VOLATILE }.run(name).await
}

#[tokio::test]
async fn recovers_a_node_with_a_file_wal() -> Result<()> {
    recover("wal-files", WalForm::Files).await
}

#[tokio::test]
async fn recovers_a_node_with_an_object_wal() -> Result<()> {
    recover("wal-objects", WalForm::Objects).await
}
