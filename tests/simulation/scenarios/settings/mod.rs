//! `headwater export` and `headwater apply`, and the record of changes.

mod audit;
mod interruptions;
mod plans;
mod races;
mod rates;
mod rollouts;
mod round_trip;

use crate::harness::Cluster;
use crate::harness::operator::{Output, expect_on};
use anyhow::Result;
use headwater_node_admin_api::events::Events;

const FILE: &str = "/git/cluster.toml";
/// The exit code of a dry run that finds changes.
const DIFFERS: u8 = 5;

/// Applies a file through node 1, and checks the exit code and that the command prints each of `texts`.
async fn apply(
    cluster: &Cluster,
    file: impl AsRef<[u8]>,
    flags: &str,
    code: u8,
    texts: &[&str],
) -> Result<Output> {
    cluster.write_operator_file(FILE, file)?;
    expect_on(cluster, 1, format!("apply {FILE} {flags}").trim_end(), code, texts).await
}

/// Like [`apply`], and checks that the settings stay as they are.
async fn apply_nothing(
    cluster: &Cluster,
    file: impl AsRef<[u8]>,
    flags: &str,
    code: u8,
    texts: &[&str],
) -> Result<Output> {
    let before = export(cluster).await?;
    let output = apply(cluster, file, flags, code, texts).await?;
    assert_eq!(export(cluster).await?, before);
    Ok(output)
}

async fn export(cluster: &Cluster) -> Result<String> {
    cluster.command(1, &["export"]).await
}

/// The admin requests among the events of node 1.
async fn recorded(cluster: &Cluster) -> Result<Vec<String>> {
    Ok(recorded_after(cluster, 0).await?.into_iter().map(|(_, message)| message).collect())
}

/// Those after an event, each with its id.
async fn recorded_after(cluster: &Cluster, id: u64) -> Result<Vec<(u64, String)>> {
    let feed = cluster.api(1).get(&format!("/admin/events?after={id}")).await?.expect(200)?.json()?;
    let Events { events, .. } = serde_json::from_value(feed)?;
    Ok(events
        .into_iter()
        .filter(|event| event.kind == "admin")
        .map(|event| (event.id, event.message))
        .collect())
}

/// A section with a rule that `/a/` requires these labels.
fn requiring(labels: &str) -> String {
    format!(
        "[policy]\npath = 'builtin:rules'\nconfig = \"place = [{{ prefix = '/a/', require = {{ {labels} }} }}]\"\n"
    )
}
