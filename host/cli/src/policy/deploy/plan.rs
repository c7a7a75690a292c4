//! Describes what a deployment changes: the settings, and the nodes of existing streams.

use super::diff::diff;
use super::{Release, stored};
use crate::client::{AdminClient, decode};
use crate::output::format::{cell, escape, plural, short_digest};
use crate::paths;
use headwater_node_admin_api::policies::{FailureMode, PolicyList};
use headwater_node_admin_api::preview::{Preview, PreviewRequest};
use headwater_node_admin_api::rehearsal::Rehearsal;
use serde_json::{Value, json};

const MAX_EXAMPLES: usize = 5;

pub(crate) struct Plan {
    /// The activation that it starts from.
    pub active_version: u64,
    active_mode: FailureMode,
    /// The active policy's fault limit, or 0.
    active_limit: u32,
    policy: Option<String>,
    details: Vec<String>,
    pub(super) json: Value,
}

impl Plan {
    /// The rehearsal has the settings that the cluster has chosen.
    pub(crate) fn text(&self, rehearsal: &Rehearsal) -> String {
        let mut lines = vec!["plan:".to_owned()];
        lines.extend(self.policy.clone());
        if let Some(mode) = rehearsal.on_failure.filter(|mode| *mode != self.active_mode) {
            lines.push(format!("--on-failure: {} -> {}", cell(self.active_mode), cell(mode)));
        }
        if let Some(limit) = rehearsal.rollback_after.filter(|limit| *limit != self.active_limit) {
            lines.push(format!("--rollback-after: {} -> {limit}", self.active_limit));
        }

        lines.extend_from_slice(&self.details);
        escape(&lines.join("\n  "))
    }
}

/// A plan only informs, so a failed preview does not fail the deployment.
pub(super) async fn make(client: &AdminClient, before: &PolicyList, release: &Release) -> Plan {
    let active = stored(before, &before.active);
    let inherited = active.is_some_and(|active| active.name == release.name).then_some(&before.settings);
    let config = match &release.config {
        Some(config) => config.text(),
        None => inherited.map_or("", |settings| settings.config.as_str()),
    };

    let policy = (before.active != release.digest).then(|| {
        let old = active.map_or_else(|| "native".to_owned(), |active| label(&active.name, &active.digest));
        format!("policy: {old} -> {}", label(&release.name, &release.digest))
    });

    let mut lines = Vec::new();
    let changes = diff(&before.settings.config, config);
    lines.push(format!("configuration:{}", if changes.is_empty() { " unchanged" } else { "" }));
    lines.extend(changes.iter().map(|line| format!("  {line}").trim_end().to_owned()));

    let mut json = json!({ "config_diff": changes, "preview": null });
    match preview(client, &release.digest, config).await {
        Ok((body, preview)) => {
            lines.extend(describe(&preview));
            json["preview"] = body;
        }
        Err(error) => lines.push(format!("the effect on existing streams is unknown: {error:#}")),
    }
    Plan {
        active_version: before.settings.version,
        active_mode: before.settings.on_failure,
        active_limit: active.and_then(|active| active.rollback_after).unwrap_or(0),
        policy,
        details: lines,
        json,
    }
}

fn label(name: &str, digest: &str) -> String {
    format!("{name} ({})", short_digest(digest))
}

async fn preview(client: &AdminClient, digest: &str, config: &str) -> anyhow::Result<(Value, Preview)> {
    let request = PreviewRequest { config: Some(config.to_owned()) };
    let body = client.submit(&format!("{}/preview", paths::admin_policy(digest)), &request).await?;
    let preview = decode(&body)?;
    Ok((body, preview))
}

fn describe(preview: &Preview) -> Vec<String> {
    let Preview { moves, forbidden, blocked, .. } = *preview;
    let noun = if preview.evaluated < preview.streams { "sampled stream" } else { "assigned stream" };
    let streams = plural(preview.evaluated, noun);
    let mut lines = vec![format!("a rebalance would move {moves} of {streams}")];
    let moved = preview.examples.iter().map(|it| format!("{}: node {} -> {}", it.stream, it.from, it.to));
    lines.extend(examples(moved, moves));
    if forbidden > 0 {
        lines.push(format!("{forbidden} of {streams} would be on a forbidden node"));
        let listed = preview.forbidden_examples.iter();
        lines.extend(examples(
            listed.map(|it| format!("{} on node {}: {}", it.stream, it.node, it.reason)),
            forbidden,
        ));
    } else {
        lines.push(format!("no {noun} would be on a forbidden node"));
    }
    if blocked > 0 {
        lines.push(format!("{blocked} of {streams} would have no permitted node to move to"));
    }
    lines.extend(preview.problems.iter().cloned());
    lines
}

fn examples(listed: impl Iterator<Item = String>, total: u64) -> Vec<String> {
    let mut lines = Vec::from_iter(listed.take(MAX_EXAMPLES).map(|line| format!("  {line}")));
    let others = total.saturating_sub(lines.len() as u64);
    if others > 0 {
        lines.push(format!("  and {others} more"));
    }
    lines
}
