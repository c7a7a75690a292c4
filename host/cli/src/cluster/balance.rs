//! `headwater rebalance --status`, and its summary in `headwater cluster`.

use crate::client::{AdminClient, decode};
use crate::output::format::{cell, plural, sanitize};
use crate::output::{out, print_json, print_table};
use headwater_node_admin_api::balance::{AffectedStreams, AutoRebalance, Balance};

const PATH: &str = "/admin/balance";

pub(crate) async fn status(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let body = client.get(PATH).await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }
    let balance: Balance = decode(&body)?;
    summarize(&balance);
    let mut rows = Vec::new();
    for (label, _, streams) in conditions(&balance) {
        let examples = streams.examples.iter();
        rows.extend(examples.map(|it| vec![cell(&it.stream), cell(label), cell(it.node), cell(&it.reason)]));
    }
    if !rows.is_empty() {
        out!("");
        print_table(&["STREAM", "STATE", "NODE", "REASON"], &rows);
    }
    Ok(())
}

/// Prints a failure instead of returning it, so that the rest of the cluster status still appears.
pub(crate) async fn print_summary(client: &AdminClient) {
    match client.get(PATH).await.and_then(|body| decode(&body)) {
        Ok(balance) => {
            summarize(&balance);
            if conditions(&balance).next().is_some() {
                out!("          `headwater rebalance --status` lists them");
            }
        }
        Err(error) => out!("rebalance unknown: {}", sanitize(&format!("{error:#}"))),
    }
}

fn summarize(balance: &Balance) {
    let AutoRebalance { enabled, budget, cooldown } = &balance.auto;
    if *enabled {
        out!("rebalance automatic (budget {budget} per minute, cool-down {})", sanitize(cooldown));
        out!("          {} pending, {} cooling down", balance.pending, balance.cooling_down);
    } else {
        out!("rebalance manual");
        if balance.pending > 0 {
            out!("          {} will move off forbidden nodes", plural(balance.pending, "stream"));
        }
    }
    if let Some(problem) = &balance.problem {
        out!("          {}", sanitize(problem));
    } else if balance.violations.is_none() {
        out!("          the leader is checking open streams against the policy");
    }
    for (label, meaning, streams) in conditions(balance) {
        out!("{label:<9} {} {meaning}", plural(streams.count, "stream"));
    }
}

/// The conditions that affect any stream, each with its label and meaning.
fn conditions(balance: &Balance) -> impl Iterator<Item = (&str, &str, &AffectedStreams)> {
    let all = [
        ("refused", "without a permitted node", Some(&balance.refused)),
        ("violating", "open on a node that the policy forbids", balance.violations.as_ref()),
        ("unstable", "for which the policy keeps changing its choice", Some(&balance.unstable)),
    ];
    all.into_iter()
        .filter_map(|(label, meaning, streams)| Some((label, meaning, streams.filter(|it| it.count > 0)?)))
}
