//! Suggests why a policy fails its rehearsal. The verdict never depends on this.

use super::Findings;
use headwater_node_admin_api::rehearsal::{RegressionExample, RegressionKind};
use headwater_node_metadata::{Needs, View};
use std::collections::BTreeSet;

const MAX_LISTED_LABELS: usize = 20;

/// Likely causes of the regressions of the policy in `next`.
pub fn likely_causes(next: &View, streams: &Findings, requests: &Findings) -> Vec<String> {
    let mut causes = Vec::new();
    for regression in &streams.regressions {
        if regression.kind == RegressionKind::Stranded || regression.kind.is_lift() {
            continue;
        }
        if regression.kind != RegressionKind::Refused {
            causes.push("a bug in the policy; `headwater policy log` lists the failed calls".to_owned());
            continue;
        }
        if streams.lacks_labels {
            causes.push(
                "a stream lacks a label that the policy reads; first run `headwater label PREFIX KEY=VALUE`"
                    .to_owned(),
            );
        } else if next.asked_policy().is_some_and(|policy| policy.needs.labels) {
            let nodes = next.candidates(Needs { labels: true, load: false });
            let labels =
                nodes.iter().flat_map(|node| &node.labels).map(|(key, value)| format!("{key}={value}"));
            let wanted = regression.examples.iter().flat_map(|example| wanted_labels(next, example));
            causes.push(label_cause(wanted, &labels.collect()));
        } else if regression.count == streams.cursor.tried {
            causes
                .push("the policy refuses every stream; if it needs labels, it must request them".to_owned());
        }
    }
    causes.extend(requests.unknown_headers.iter().map(String::as_str).map(header_cause));
    causes
}

fn header_cause(header: &str) -> String {
    format!(
        "the policy reads the header {header}, which was not recorded, so requests were tried without it; if \
         that is why they fail, record it with `headwater policy shadow` and check again, or activate with --force"
    )
}

/// The `key=value` words of a refusal. A key that the stream has and no node has only selects the rule.
fn wanted_labels<'a>(view: &View, example: &'a RegressionExample) -> Vec<&'a str> {
    let name = example.input.split(' ').next().unwrap_or_default();
    let own = view.stream_labels(name);
    let is_of_nodes =
        |key: &str| own.get(key).is_none() || view.nodes().any(|node| node.labels.contains_key(key));

    let words = example.reason.split(|c: char| !c.is_alphanumeric() && !"=-_./".contains(c));
    let words = words.map(|word| word.trim_matches(['=', '.']));
    words.filter(|word| word.split_once('=').is_some_and(|(key, _)| is_of_nodes(key))).collect()
}

/// Names the `wanted` labels that are not among `labels`.
fn label_cause<'a>(wanted: impl Iterator<Item = &'a str>, labels: &BTreeSet<String>) -> String {
    let missing: BTreeSet<_> = wanted.filter(|label| !labels.contains(*label)).collect();
    let listed = labels.iter().map(String::as_str).take(MAX_LISTED_LABELS);
    let listed = Vec::from_iter(listed.chain((labels.len() > MAX_LISTED_LABELS).then_some("..."))).join(", ");
    let present = if labels.is_empty() { "no labels" } else { &listed };
    match Vec::from_iter(missing).join(" or ").as_str() {
        "" => format!("no available node has the labels that the policy wants; the nodes have {present}"),
        missing => format!("no available node has the label {missing}; the nodes have {present}"),
    }
}
