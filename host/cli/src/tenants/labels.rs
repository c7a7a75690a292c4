//! `headwater label PREFIX`.

use crate::client::{AdminClient, decode};
use crate::output::format::sanitize;
use crate::output::{out, print_json, print_table};
use crate::paths;
use anyhow::Result;
use headwater_node_admin_api::labels::{
    LabelImpact, LabelQuery, LabelReport, LabelRequest, LabelResult, MAX_LIMIT, PrefixLabels,
};
use serde_json::json;
use std::collections::BTreeMap;

pub(crate) const PATH: &str = "/admin/labels";

type Labels = BTreeMap<String, String>;

/// Prints the labels of a prefix, and those of the prefixes below it.
pub(crate) async fn show(client: &AdminClient, prefix: &str, as_json: bool) -> Result<()> {
    let limit = as_json.then_some(MAX_LIMIT);
    let query = LabelQuery { prefix: Some(prefix.to_owned()), after: None, limit };
    let mut report: LabelReport = decode(&client.get(&format!("{PATH}?{query}")).await?)?;
    if as_json {
        add_remaining_pages(client, &mut report).await?;
        print_json(&json!(report));
        return Ok(());
    }

    print_prefix(&report.prefix, &report.labels, &report.inherited);
    if !report.below.is_empty() {
        let row = |below: &PrefixLabels| vec![paths::display(&below.prefix), describe(&below.labels)];
        out!("");
        print_table(&["BELOW IT", "LABELS"], &Vec::from_iter(report.below.iter().map(row)));
    }
    if report.next.is_some() {
        note!("showing the first {} prefixes; --json prints all", report.below.len());
    }
    Ok(())
}

pub(crate) async fn add_remaining_pages(client: &AdminClient, report: &mut LabelReport) -> Result<()> {
    while let Some(after) = report.next.take() {
        let prefix = Some(report.prefix.clone());
        let query = LabelQuery { prefix, after: Some(after), limit: Some(MAX_LIMIT) };
        let page: LabelReport = decode(&client.get(&format!("{PATH}?{query}")).await?)?;

        report.below.extend(page.below);
        report.next = page.next;
    }
    Ok(())
}

pub(crate) async fn change(client: &AdminClient, request: &LabelRequest, as_json: bool) -> Result<()> {
    let body = client.submit(PATH, request).await?;
    let result: LabelResult = decode(&body)?;
    if as_json {
        print_json(&body);
    } else {
        print_prefix(&result.prefix, &result.labels, &result.inherited);
    }

    for key in request.remove.iter().filter(|key| result.inherited.contains_key(*key)) {
        note!("warning: `{}` still applies, because a shorter prefix has it", sanitize(key));
    }
    if let Some(impact) = &result.impact {
        print_impact(impact, request.dry_run);
    }
    for node in result.unconfirmed_nodes {
        note!("node {node} did not confirm; it gets the change once it is in contact with the leader");
    }
    if request.dry_run {
        note!("dry run: nothing was changed");
    }
    Ok(())
}

fn print_prefix(prefix: &str, labels: &Labels, inherited: &Labels) {
    out!("prefix    {}", paths::display(prefix));
    out!("labels    {}", describe(labels));
    if !inherited.is_empty() {
        out!("inherited {}", describe(inherited));
    }
}

fn print_impact(impact: &LabelImpact, is_dry_run: bool) {
    let will = if is_dry_run { "would" } else { "will" };
    if is_dry_run || impact.stranded > 0 {
        note!("{} {will} be left without a node", impact.share(impact.stranded));
    }
    for example in &impact.examples {
        note!("  {}: {}", paths::display(&example.input), sanitize(&example.reason));
    }
    if impact.already_stranded > 0 {
        note!(
            "warning: {} had no node before, and {will} still have none",
            impact.share(impact.already_stranded)
        );
    }
    if impact.stranded + impact.already_stranded > 0 {
        note!("those that are open {will} be served by their present node until they are released");
    }
    if impact.moving > 0 {
        note!("{} {will} move to another node", impact.share(impact.moving));
    }
}

/// Such as `plan=pro region=eu`.
pub(crate) fn describe(labels: &Labels) -> String {
    let pairs = Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}")));
    if pairs.is_empty() { "none".to_owned() } else { sanitize(&pairs.join(" ")) }
}
