//! `headwater policy routes`.

use crate::client::{AdminClient, decode};
use crate::output::format::{cell, plural, sanitize};
use crate::output::{self, out, print_json, print_table};
use headwater_node_admin_api::routes::{PolicyRoutes, RouteDecision, last_seen};

/// More would scroll the rejections out of sight.
pub(super) const TERMINAL_ROWS: usize = 40;

pub(crate) async fn run(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let is_cut = output::is_terminal() && !as_json;
    let query = if is_cut { format!("?limit={TERMINAL_ROWS}") } else { String::new() };
    let body = client.get(&format!("/admin/policy-routes{query}")).await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }

    let PolicyRoutes { decisions, total, unmatched_rules, caveats } = decode(&body)?;
    if decisions.is_empty() {
        out!("no request is recorded");
    } else {
        let rows = Vec::from_iter(decisions.iter().map(row));
        print_table(&["OPERATION", "NAME", "CLIENT", "COUNT", "LAST SEEN", "DECISION"], &rows);
    }

    let omitted = total.saturating_sub(decisions.len() as u64);
    if omitted > 0 {
        note!("{}; to see all: headwater policy routes | less", plural(omitted, "more row"));
    }
    for rule in unmatched_rules {
        out!("the route for {} on line {} matches no recorded request", sanitize(&rule.path), rule.line);
    }
    for caveat in caveats {
        note!("note: {}", sanitize(&caveat));
    }
    Ok(())
}

fn row(decision: &RouteDecision) -> Vec<String> {
    let RouteDecision { operation, name, client, count, age_seconds, .. } = decision;
    let count = Some(count).filter(|count| **count > 0);
    vec![
        cell(operation),
        cell(name),
        cell(client),
        cell(count),
        last_seen(*age_seconds),
        cell(decision.outcome()),
    ]
}
