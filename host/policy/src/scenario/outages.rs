//! Repeats the placement cases of a scenario under the loss of each node and each zone.

use super::expect::Line;
use super::file::{PlaceCase, Suite};
use super::run::{Outcome, PlacedStream, describe_case, place_streams};
use crate::counters::Cause;
use crate::trial::{Decided, Node, ResourceError, Trial};
use headwater_node_metadata::decision::Trigger;
use std::collections::BTreeMap;

impl Suite {
    /// Whether a placement case has a node with a zone.
    pub fn has_zones(&self) -> bool {
        let mut nodes = self.place.iter().flat_map(|case| case.nodes.as_ref().unwrap_or(&self.nodes));
        nodes.any(|node| !zone(node).is_empty())
    }

    /// Repeats each placement case without each node, and with `with_zones` also without each zone. A repetition
    /// passes if the streams that had a node still get one, with the labels that the case expects, and the policy
    /// fails on none of them.
    pub fn run_outages(&self, policy: &Trial, with_zones: bool) -> Result<Vec<Outcome>, ResourceError> {
        let mut outcomes = Vec::new();
        // A check asks about one node, so it has no other to choose.
        for case in self.place.iter().filter(|case| case.trigger() != Some(Trigger::Check)) {
            let nodes = case.nodes.as_ref().unwrap_or(&self.nodes);
            let before = place_streams(policy, case, nodes, &[])?;
            if before.iter().all(|stream| stream.decided.node.is_none()) {
                continue;
            }
            for (name, lost) in losses(nodes, with_zones) {
                let survivors = Vec::from_iter(nodes.iter().filter(|node| !lost.contains(&node.id)).cloned());
                // Such a case describes a special situation, and not the cluster that has to survive.
                if case.nodes.is_some() && !survivors.iter().any(Node::is_candidate) {
                    continue;
                }
                let mut case = case.clone();
                case.name = format!("{}, after the loss of {name}", case.name);
                case.proposer = case.proposer.filter(|proposer| !lost.contains(proposer));
                outcomes.push(repeat(policy, &case, &survivors, &before)?);
            }
        }
        Ok(outcomes)
    }
}

fn zone(node: &Node) -> &str {
    node.labels.get("zone").map_or("", String::as_str)
}

/// The name and the nodes of each loss. As in a cluster, the nodes without a zone count as one zone.
fn losses(nodes: &[Node], with_zones: bool) -> Vec<(String, Vec<u64>)> {
    let mut losses = Vec::new();
    let mut zones = BTreeMap::<&str, Vec<u64>>::new();
    for node in nodes {
        losses.push((format!("node {}", node.id), vec![node.id]));
        zones.entry(zone(node)).or_default().push(node.id);
    }
    if with_zones && zones.keys().any(|zone| !zone.is_empty()) {
        for (zone, ids) in zones {
            let name = match zone {
                "" => "the nodes without a zone".to_owned(),
                _ => format!("zone {zone}"),
            };
            losses.push((name, ids));
        }
    }
    losses
}

fn repeat(
    policy: &Trial,
    case: &PlaceCase,
    survivors: &[Node],
    before: &[PlacedStream],
) -> Result<Outcome, ResourceError> {
    let after = place_streams(policy, case, survivors, before)?;
    let mut harmed = Vec::new();
    for (before, after) in before.iter().zip(&after) {
        let is_stranded = after.decided.node.is_none();
        let starts_failing = has_failed(&after.decided) && !has_failed(&before.decided);
        if before.decided.node.is_some() && (is_stranded || starts_failing) {
            harmed.push(after);
        }
    }
    let expected = "a node for every stream".to_owned();
    let line = match harmed.first() {
        None => Line::Same { same: expected },
        Some(first) => {
            let found = format!("none for {} of {}; {}", harmed.len(), after.len(), describe_harm(first));
            Line::Differs { expected, found }
        }
    };
    let lines = [line].into_iter().chain(misplaced(case, survivors, &after)).collect();
    Ok(Outcome { name: case.name.clone(), asked: describe_case(case, survivors), lines })
}

/// Names the first stream whose node lacks a label that the case expects.
fn misplaced(case: &PlaceCase, nodes: &[Node], streams: &[PlacedStream]) -> Option<Line> {
    streams.iter().find_map(|stream| {
        let node = stream.decided.node.filter(|node| !case.expect.has_labels(node.0, nodes))?;
        Some(Line::Differs {
            expected: case.expect.in_words(),
            found: format!("{}: node {node}", stream.name),
        })
    })
}

fn has_failed(decided: &Decided) -> bool {
    decided.fallback.is_some_and(|cause| cause != Cause::NoAnswer)
}

fn describe_harm(stream: &PlacedStream) -> String {
    let PlacedStream { name, decided, .. } = stream;
    if has_failed(decided) {
        format!("{name}: the policy failed: {}", decided.reason)
    } else if decided.refused {
        format!("{name}: {}", decided.reason)
    } else {
        format!("{name}: no node accepts streams")
    }
}
