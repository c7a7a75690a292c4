//! `headwater policy config`.

use crate::client::{AdminClient, decode};
use crate::output::format::{cell, plural, short_digest};
use crate::output::{out, print_json};
use headwater_node_api::policies::{FailureMode, PolicyList, PolicySettings};
use std::io::IsTerminal;

pub async fn run(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let body = client.get("/admin/policies").await?;
    let PolicyList { settings, .. } = decode(&body)?;
    if as_json {
        print_json(&body["settings"]);
    } else if settings.config.is_empty() {
        eprintln!("the active policy has no configuration");
    } else {
        print_file(&settings.config);
    }
    Ok(())
}

/// Prints the contents of a file with a final newline. Control characters are replaced only in a terminal.
pub fn print_file(text: &str) {
    if std::io::stdout().is_terminal() {
        text.lines()
            .for_each(|line| out!("{}", line.replace(|c: char| c.is_control() && c != '\t', "\u{fffd}")));
    } else {
        out!("{}", text.strip_suffix('\n').unwrap_or(text));
    }
}

/// Describes the settings on stderr, unless they are the defaults.
pub fn print_summary(PolicySettings { version, config, on_failure }: &PolicySettings) {
    let config = match (config.len(), on_failure) {
        (0, FailureMode::Fallback) => return,
        (0, FailureMode::Refuse) => "no configuration".to_owned(),
        (size, _) => {
            let digest = headwater_metadata::sha256(config.as_bytes()).to_string();
            format!("configuration {} ({})", short_digest(&digest), plural(size as u64, "byte"))
        }
    };
    eprintln!("activation {version}: {config}, --on-failure {}", cell(on_failure));
}
