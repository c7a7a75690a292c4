//! Formats the outages of a rehearsal.

use crate::output::format::{plural, sanitize};
use crate::output::table;
use headwater_node_admin_api::outages::Outage;
use headwater_node_admin_api::rehearsal::Rehearsal;
use std::collections::BTreeSet;

const MAX_REASONS: usize = 3;

/// One row for each outage.
pub(crate) fn table(outages: &[Outage]) -> Vec<String> {
    if outages.is_empty() {
        return Vec::new();
    }
    let rows = Vec::from_iter(outages.iter().map(row));
    let text = table::render(&["LOSS OF", "STRANDED", "BUSIEST SURVIVOR"], &rows);
    text.lines().map(|line| format!("  {line}")).collect()
}

fn row(outage: &Outage) -> Vec<String> {
    let survivor = match outage.busiest {
        _ if outage.survivors.is_empty() => "no node is left".to_owned(),
        Some(busiest) => format!("node {} with {:.1} %", busiest.node, busiest.share * 100.0),
        None => "-".to_owned(),
    };
    let mut row =
        vec![sanitize(&outage.lost), format!("{} of {}", outage.stranded, outage.streams), survivor];
    if outage.loses_quorum && !outage.survivors.is_empty() {
        row[2] += ", but the quorum is lost";
    }
    row
}

/// The warnings about an outage. There are none if it leaves no node, because no policy could do better.
pub(crate) fn warnings(outage: &Outage) -> Vec<String> {
    let Outage { lost, stranded, fallbacks, .. } = outage;
    let streams = plural(outage.streams, "stream");
    let mut lines = Vec::new();
    if *stranded > 0 && !outage.survivors.is_empty() {
        lines.push(format!("warning: the loss of {lost} would leave {stranded} of {streams} without a node"));
        lines.extend(reasons(outage));
    }
    if *fallbacks > 0 {
        lines.push(format!(
            "warning: after the loss of {lost}, the policy would fail on {fallbacks} of {streams}, and the native \
             rule would place them; `headwater policy log` lists the failed calls"
        ));
    }
    lines
}

/// One stranded stream for each of the first reasons.
pub(crate) fn reasons(outage: &Outage) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let distinct = outage.examples.iter().filter(|example| seen.insert(example.reason.as_str()));
    distinct.take(MAX_REASONS).map(|example| format!("  {}: {}", example.input, example.reason)).collect()
}

/// The warning for an activation on probation.
pub(crate) fn probation_warning(rehearsal: &Rehearsal) -> Option<String> {
    let ending = rehearsal.outages.iter().filter(|outage| outage.ends_probation);
    let lost = Vec::from_iter(ending.map(|outage| sanitize(&outage.lost)));
    if lost.is_empty() {
        let is_partial = rehearsal.outages.is_empty() || rehearsal.remaining > 0;
        return is_partial
            .then(|| "outages were not fully rehearsed, so one might end the probation".to_owned());
    }
    Some(format!(
        "the loss or restart of {} would end the probation: the cluster would roll back, and place streams on \
         nodes that this policy forbids. Omit --probation if its constraints must hold",
        lost.join(" or ")
    ))
}
