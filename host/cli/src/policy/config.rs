//! `headwater policy config`.

use crate::client::{AdminClient, decode};
use crate::output::format::{cell, plural, sanitize, short_digest};
use crate::output::{print_file, print_json};
use crate::paths;
use anyhow::{Context, ensure};
use headwater_node_admin_api::policies::{FailureMode, PolicyComponent, PolicyList, PolicySettings};
use serde_json::json;

pub(crate) async fn run(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let body = client.get("/admin/policies").await?;
    let PolicyList { settings, .. } = decode(&body)?;
    if as_json {
        print_json(&body["settings"]);
    } else if settings.config.is_empty() {
        note!("the active policy has no configuration");
    } else {
        print_file(&settings.config);
    }
    Ok(())
}

/// Prints the configuration of the audit log whose digest begins with `prefix`.
pub(crate) async fn earlier(client: &AdminClient, prefix: &str, as_json: bool) -> anyhow::Result<()> {
    let PolicyList { audit, .. } = decode(&client.get("/admin/policies").await?)?;
    let kept = audit.iter().rev().filter(|entry| entry.config_kept);
    let kept = kept.filter_map(|entry| Some((&entry.digest, entry.config_digest.as_ref()?)));
    let mut matches = kept.filter(|(_, digest)| digest.starts_with(prefix));

    let (policy, digest) = matches.next().with_context(|| {
        format!(
            "the cluster keeps no configuration `{}`: give a recent one from the column CONFIG of `headwater policy \
             log`, whose policy is still stored",
            sanitize(prefix)
        )
    })?;
    ensure!(
        matches.all(|(_, other)| other == digest),
        "several configurations begin with `{}`: give more digits",
        sanitize(prefix)
    );

    let path = format!("{}/component?config={digest}", paths::admin_policy(policy));
    let body = client.get(&path).await.context("cannot get the configuration")?;
    let PolicyComponent { config, on_failure, .. } = decode(&body)?;
    if as_json {
        print_json(&json!({ "config": config, "on_failure": on_failure }));
    } else {
        print_file(&config);
    }
    Ok(())
}

/// Describes the settings on stderr, unless they are the defaults.
pub(crate) fn print_summary(settings: &PolicySettings) {
    let PolicySettings { version, config, on_failure, .. } = settings;
    if let Some(end) = settings.probation_until_ms {
        note!("on probation until {}", headwater_node_protocol::time::format(end));
    }
    let config = match (config.len(), on_failure) {
        (0, FailureMode::Fallback) => return,
        (0, FailureMode::Refuse) => "no configuration".to_owned(),
        (size, _) => {
            let digest = headwater_node_metadata::sha256(config.as_bytes()).to_string();
            format!("configuration {} ({})", short_digest(&digest), plural(size as u64, "byte"))
        }
    };
    note!("activation {version}: {config}, --on-failure {}", cell(on_failure));
}
