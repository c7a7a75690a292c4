//! `headwater slots`, `label`, `drain` and `remove`: rehearses a change of a node under the active policy, and makes it.

use super::{nodes, removal, summary, wait};
use crate::client::{AdminClient, AdminFlags};
use crate::output::format::{plural, sanitize};
use crate::output::{out, print_json, show};
use crate::rehearsal::{self, outages};
use anyhow::{Context, Result, anyhow};
use headwater_node_admin_api::outages::Outage;
use headwater_node_admin_api::rehearsal::{NodeChange, Rehearsal, RehearsalRequest};
use headwater_node_env::Env;
use serde_json::json;
use std::time::Duration;

/// A change may be the repair of a broken cluster, so it does not wait longer for its rehearsal.
const REHEARSAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) enum Change {
    Slots(u32),
    Labels { set: Vec<(String, String)>, remove: Vec<String> },
    Drain { wait: bool },
    Remove { force: bool },
}

pub(crate) async fn run(
    admin: &AdminFlags,
    env: &Env,
    node: u64,
    change: Change,
    dry_run: bool,
) -> Result<()> {
    let client = admin.client(env.clone())?;
    // A rehearsal has a route of its own, so no release can take a dry run for the change.
    let request = change.rehearsal(&client, node).await?;
    let rehearsal = rehearsal::run_active(&client, env, &request, dry_run);
    if dry_run {
        return change.report(&rehearsal.await?, admin.json);
    }
    let rehearsal = env.timeout(REHEARSAL_TIMEOUT, rehearsal).await;
    let rehearsal = rehearsal.unwrap_or_else(|| Err(anyhow!("timed out after {REHEARSAL_TIMEOUT:?}")));
    if let Ok(rehearsal) = &rehearsal {
        change.warn(rehearsal);
    }
    change.apply(&client, env, node, admin.json).await?;
    // If the change fails too, its own error has the cause.
    if let Err(error) = rehearsal {
        note!("warning: the change has succeeded, but its rehearsal had failed before it: {error:#}");
    }
    Ok(())
}

impl Change {
    async fn rehearsal(&self, client: &AdminClient, node: u64) -> Result<RehearsalRequest> {
        let change = match self {
            Change::Slots(slots) => NodeChange { node, slots: Some(*slots), labels: None },
            Change::Labels { set, remove } => {
                let labels = nodes::merge_labels(client, node, set, remove).await?;
                NodeChange { node, slots: None, labels: Some(labels) }
            }
            Change::Drain { .. } | Change::Remove { .. } => {
                return Ok(RehearsalRequest { drain: Some(node), ..RehearsalRequest::default() });
            }
        };
        Ok(RehearsalRequest { change: Some(change), ..RehearsalRequest::default() })
    }

    async fn apply(self, client: &AdminClient, env: &Env, id: u64, as_json: bool) -> Result<()> {
        let node = match self {
            Change::Slots(slots) => nodes::set_slots(client, id, slots).await?,
            Change::Labels { set, remove } => {
                // Another label may have changed during the rehearsal.
                let labels = nodes::merge_labels(client, id, &set, &remove).await?;
                nodes::set_labels(client, id, labels).await?
            }
            Change::Drain { wait } => {
                let node = nodes::set_draining(client, id, true).await?;
                if wait { wait::for_drain(client, env, id).await? } else { node }
            }
            Change::Remove { force } => {
                show(&removal::remove(client, env, id, force).await?, as_json);
                return Ok(());
            }
        };
        summary::print(&node, as_json, summary::node)
    }

    fn report(&self, rehearsal: &Rehearsal, as_json: bool) -> Result<()> {
        let outage =
            rehearsal.outages.first().context("cannot rehearse the change: the response has no result")?;
        if as_json {
            let mut result = json!(outage);
            result["evacuation"] = json!(rehearsal.evacuation);
            print_json(&result);
            return Ok(());
        }
        out!("{}", self.describe(outage, "would"));
        if let Some(evacuation) = rehearsal.evacuation {
            out!("{evacuation}");
        }
        if let Some(busiest) = outage.busiest {
            let subject = match self {
                Change::Slots(_) | Change::Labels { .. } => "once all are placed again, the busiest node",
                Change::Drain { .. } | Change::Remove { .. } => "the busiest survivor",
            };
            out!("{subject} would be node {} with {:.1} %", busiest.node, busiest.share * 100.0);
        }
        Ok(())
    }

    fn warn(&self, rehearsal: &Rehearsal) {
        for outage in &rehearsal.outages {
            if outage.stranded + outage.fallbacks > 0 {
                note!("warning: {}", self.describe(outage, "will"));
            }
        }
        if let Some(evacuation) = rehearsal.evacuation {
            note!("{evacuation}");
        }
        if rehearsal.remaining > 0 {
            let sampled = rehearsal.streams + rehearsal.remaining;
            note!("rehearsed only {} of {sampled} sampled streams; --dry-run tries all", rehearsal.streams);
        }
    }

    fn subject(&self) -> &'static str {
        match self {
            Change::Slots(_) => "the new slots",
            Change::Labels { .. } => "the new labels",
            Change::Drain { .. } => "a drain",
            Change::Remove { .. } => "the removal",
        }
    }

    /// `will` is that word, or "would".
    fn describe(&self, outage: &Outage, will: &str) -> String {
        let Outage { lost: node, stranded, fallbacks, .. } = outage;
        let subject = self.subject();
        let streams = plural(outage.streams, "sampled stream");
        let mut lines =
            vec![format!("{subject} of {node} {will} leave {stranded} of {streams} without a node")];
        lines.extend(outages::reasons(outage));
        if *stranded > 0 {
            let fate = match self {
                Change::Slots(_) | Change::Labels { .. } => "stay there until they are released",
                Change::Remove { force: true } => "get 503",
                Change::Drain { .. } | Change::Remove { .. } => "stay there and block the drain",
            };
            lines.push(format!("those that are open on {node} {will} {fate}"));
        }
        if *fallbacks > 0 {
            lines.push(format!(
                "the policy {will} fail on {fallbacks}, and the native rule {will} place them"
            ));
        }
        Vec::from_iter(lines.iter().map(|line| sanitize(line))).join("\n")
    }
}
