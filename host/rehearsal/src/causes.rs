//! Suggests why a policy fails its rehearsal. The verdict never depends on this.

use super::Findings;
use headwater_node_admin_api::rehearsal::RegressionKind;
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
        if next.asked_policy().is_some_and(|policy| policy.needs.labels) {
            let nodes = next.candidates(Needs { labels: true, load: false });
            let labels =
                nodes.iter().flat_map(|node| &node.labels).map(|(key, value)| format!("{key}={value}"));
            causes.push(label_cause(regression.examples.iter().map(|it| &*it.reason), &labels.collect()));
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

/// Names the `key=value` words of the policy's reasons that are not among `labels`.
fn label_cause<'a>(reasons: impl Iterator<Item = &'a str>, labels: &BTreeSet<String>) -> String {
    let words =
        reasons.flat_map(|reason| reason.split(|c: char| !c.is_alphanumeric() && !"=-_./".contains(c)));
    let words = words.map(|word| word.trim_matches(['=', '.']));
    let missing: BTreeSet<_> = words.filter(|word| word.contains('=') && !labels.contains(*word)).collect();
    let listed = labels.iter().map(String::as_str).take(MAX_LISTED_LABELS);
    let listed = Vec::from_iter(listed.chain((labels.len() > MAX_LISTED_LABELS).then_some("..."))).join(", ");
    let present = if labels.is_empty() { "no labels" } else { &listed };
    match Vec::from_iter(missing).join(" or ").as_str() {
        "" => format!("no available node has the labels that the policy wants; the nodes have {present}"),
        missing => format!("no available node has the label {missing}; the nodes have {present}"),
    }
}
