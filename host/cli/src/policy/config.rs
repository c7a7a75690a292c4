//! `headwater policy config`.

use crate::client::{AdminClient, decode};
use crate::output::format::{cell, plural, short_digest};
use crate::output::{print_file, print_json};
use headwater_node_admin_api::policies::{FailureMode, PolicyList, PolicySettings};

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
