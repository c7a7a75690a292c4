//! The failed calls in `headwater policy log`.

use crate::client::{AdminClient, decode};
use crate::output::format::{cell, short_digest};
use crate::output::{out, print_file, print_json};
use anyhow::Context;
use headwater_node_admin_api::policies::{PolicyFailure, PolicyFailures};
use headwater_node_protocol::time;
use serde_json::json;

pub(crate) async fn list(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    match fetch(client).await? {
        failures if as_json => print_json(&json!(failures)),
        failures if failures.is_empty() => out!("no recent failures"),
        failures => print(&failures),
    }
    Ok(())
}

/// Prints any failures below the audit log. An error is only a warning, because the log is useful without them.
pub(crate) async fn append(client: &AdminClient) {
    match fetch(client).await {
        Ok(failures) if failures.is_empty() => {}
        Ok(failures) => {
            out!("");
            print(&failures);
        }
        Err(error) => note!("cannot list failed calls: {error:#}"),
    }
}

pub(crate) async fn export(client: &AdminClient, id: &str, as_json: bool) -> anyhow::Result<()> {
    let failure = fetch(client).await?.into_iter().find(|failure| failure.id == id);
    let failure = failure
        .with_context(|| format!("no recent failure has the id {id:?}: see `headwater policy log`"))?;
    match as_json {
        true => print_json(&json!(failure)),
        false => print_file(&failure.scenario),
    }
    Ok(())
}

async fn fetch(client: &AdminClient) -> anyhow::Result<Vec<PolicyFailure>> {
    let PolicyFailures { failures, missing_nodes } = decode(&client.get("/admin/policy-failures").await?)?;
    if !missing_nodes.is_empty() {
        note!("cannot fetch failed calls from these nodes: {}", cell(missing_nodes));
    }
    Ok(failures)
}

fn print(failures: &[PolicyFailure]) {
    for PolicyFailure { id, at_ms, nodes, digest, name, message, input, .. } in failures {
        let time = time::format(*at_ms);
        let digest = short_digest(digest);
        out!("failure {}  {time}  {} ({digest})  nodes {}", cell(id), cell(name), cell(nodes));
        out!("  {}\n  {}", cell(input), cell(message));
    }
    note!("to reproduce a failure: headwater policy log --export ID > failure.toml");
}
