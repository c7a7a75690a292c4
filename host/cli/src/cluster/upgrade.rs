//! `headwater upgrade status` and `headwater upgrade finalize`.

use crate::client::{AdminFlags, decode};
use crate::output::format::{cell, sanitize};
use crate::output::{out, print_json, table};
use anyhow::ensure;
use bytes::Bytes;
use clap::{Args, Subcommand};
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::upgrade::{FinalizeResponse, NodeVersions, UpgradeStatus};
use headwater_node_env::Env;
use headwater_node_metadata::version::OLDEST_SERVED;
use http::Method;
use std::time::Duration;

/// Longer than the server waits for the switch and the archive, so that its error is the one reported.
const FINALIZE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args, Clone, Debug)]
pub(crate) struct UpgradeArgs {
    #[command(subcommand)]
    command: UpgradeCommand,
    #[command(flatten)]
    admin: AdminFlags,
}

#[derive(Subcommand, Clone, Debug)]
enum UpgradeCommand {
    /// Show the cluster version and the versions that each node supports.
    Status,
    /// Switch the cluster to the newest version. Nodes cannot be rolled back afterwards.
    ///
    /// Every node must be running a build that supports it. Returns once the metadata is archived in the
    /// store, and is safe to repeat.
    Finalize,
}

pub(crate) async fn run(UpgradeArgs { command, admin }: UpgradeArgs, env: Env) -> anyhow::Result<Exit> {
    let client = admin.client(env)?;
    let body = match command {
        UpgradeCommand::Status => client.get("/admin/upgrade").await?,
        UpgradeCommand::Finalize => {
            check_responder(&decode(&client.get("/admin/upgrade").await?)?)?;
            let client = client.timeout(FINALIZE_TIMEOUT);
            client.request(Method::POST, "/admin/upgrade/finalize", Bytes::new()).await?.into_result()?
        }
    };
    match command {
        _ if admin.json => print_json(&body),
        UpgradeCommand::Status => out!("{}", render_status(&decode(&body)?)),
        UpgradeCommand::Finalize => {
            let FinalizeResponse { cluster_version, archived_index } = decode(&body)?;
            out!("cluster version {cluster_version}; metadata is archived up to index {archived_index}");
        }
    }
    Ok(Exit::Done)
}

/// The responding node may be the one that has yet to be upgraded.
fn newest_version(status: &UpgradeStatus) -> u32 {
    status.nodes.iter().filter_map(|node| node.max_version).fold(status.latest_version, u32::max)
}

/// An old node would report success, because it knows no newer version.
fn check_responder(status: &UpgradeStatus) -> anyhow::Result<()> {
    let own = status.latest_version;
    ensure!(
        own == newest_version(status),
        "cannot finalize the upgrade: this node supports only versions up to {own}: upgrade it"
    );
    Ok(())
}

fn render_status(status: &UpgradeStatus) -> String {
    let version = status.cluster_version;
    let latest = newest_version(status);
    let rows: Vec<_> = status.nodes.iter().map(|node| node_row(node, latest)).collect();
    let is_blocked = version < OLDEST_SERVED
        && latest > OLDEST_SERVED
        && status.nodes.iter().any(|node| node.error.is_some());
    let advice = if version >= latest {
        "Nothing to finalize.".to_owned()
    } else if is_blocked {
        format!(
            "Upgraded nodes serve only from version {OLDEST_SERVED}, and an unreachable node blocks the step to it. \
             Upgrade no further node until you have started or removed that one."
        )
    } else if status.nodes.iter().all(|node| node.max_version >= Some(latest)) {
        format!("Run `headwater upgrade finalize` to switch to version {latest}. This cannot be undone.")
    } else {
        format!("Version {latest} can be finalized once every node is running a build that supports it.")
    };
    format!("cluster version {version}\n\n{}\n{advice}", table::render(&["ID", "SUPPORTS", "STATUS"], &rows))
}

fn node_row(node: &NodeVersions, latest: u32) -> Vec<String> {
    let range = node.min_version.zip(node.max_version);
    let range = range.map(|(min, max)| if min == max { min.to_string() } else { format!("{min}-{max}") });
    let status = match &node.error {
        Some(error) => format!("unreachable: {}", sanitize(error)),
        None if node.max_version < Some(latest) => "needs upgrade".to_owned(),
        None => "up to date".to_owned(),
    };
    vec![cell(node.id), cell(range), status]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_old_node_does_not_pass_for_up_to_date() {
        let nodes = json!([
            { "id": 1, "min_version": 14, "max_version": 21 },
            { "id": 2, "min_version": 14, "max_version": 22 },
        ]);
        let status = json!({ "cluster_version": 21, "latest_version": 21, "nodes": nodes });
        let status: UpgradeStatus = decode(&status).unwrap();

        let text = render_status(&status);
        assert!(text.contains("1   14-21     needs upgrade") && text.contains("once every node"), "{text}");
        assert!(check_responder(&status).is_err());
        assert!(check_responder(&UpgradeStatus { latest_version: 22, ..status }).is_ok());
    }

    #[test]
    fn status_warns_while_the_step_to_the_served_version_is_blocked() {
        let nodes = json!([
            { "id": 1, "min_version": 14, "max_version": 23 },
            { "id": 2, "min_version": null, "max_version": null, "error": "refused" },
        ]);

        for (version, is_blocked) in [(21, true), (22, false)] {
            let status = json!({ "cluster_version": version, "latest_version": 23, "nodes": nodes });
            let text = render_status(&decode(&status).unwrap());
            assert_eq!(text.contains("Upgrade no further node"), is_blocked, "{text}");
        }
    }

    #[test]
    fn status_advises_finalizing_only_when_every_node_is_ready() {
        for (version, max, error, row, advice) in [
            (14, Some(14), None, "2   14        needs upgrade", "once every node"),
            (
                14,
                None,
                Some("refused\u{1b}"),
                "2   -         unreachable: refused\u{fffd}",
                "once every node",
            ),
            (14, Some(15), None, "2   14-15     up to date", "Run `headwater upgrade finalize`"),
            (15, Some(15), None, "2   14-15     up to date", "Nothing to finalize"),
        ] {
            let nodes = json!([
                { "id": 1, "min_version": 14, "max_version": 15 },
                { "id": 2, "min_version": max.and(Some(14)), "max_version": max, "error": error },
            ]);
            let status = json!({ "cluster_version": version, "latest_version": 15, "nodes": nodes });
            let text = render_status(&decode(&status).unwrap());
            assert!(text.contains(row) && text.contains(advice), "{text}");
        }
    }
}
