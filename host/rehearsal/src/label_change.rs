//! Places the streams of a prefix after a change of its labels.
//!
//! Each stream is tried as it would be placed after its next release.

use super::node_change::as_released;
use super::sample;
use headwater_node_admin_api::labels::LabelImpact;
use headwater_node_admin_api::rehearsal::RegressionExample;
use headwater_node_metadata::{Effective, NodeId, Stream, View};
use headwater_node_policy::{Planner, Policies};
use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A prefix with more streams is sampled. It also limits each part of the sample.
const MAX_STREAMS: usize = 2000;
const MAX_EXAMPLES: usize = 5;

/// Counts the streams that get a node in `before` and none in `after`, in which `prefix` has other labels, and those
/// that must move. `here` stands for the node that receives the requests of a stream that never had an owner.
pub fn label_change(
    policies: &Policies,
    before: &View,
    after: &View,
    prefix: &str,
    here: NodeId,
    has_time: &dyn Fn() -> bool,
) -> LabelImpact {
    let planner = Planner(policies);
    // During an outage a stream has no node anyway, which must not let a misspelled label pass.
    let repaired = LazyCell::new(|| [before, after].map(with_all_nodes_in_service));
    let (streams, is_sample) = streams_to_try(after, prefix);
    let mut impact = LabelImpact { is_sample, ..LabelImpact::default() };

    for stream in streams {
        if !has_time() {
            impact.is_sample = true;
            break;
        }
        impact.streams += 1;

        let (released, trigger) = as_released(&stream);
        let proposer = stream.ownership.last_node().unwrap_or(here);
        let decide = |view: &View| view.decide(&planner, proposer, &released, &view.choices(), trigger);
        let has_node = |view: &View| decide(view).node.is_some();

        let decision = decide(after);
        if decision.node.is_some() {
            if let Effective::Opened(owner) = after.effective(&stream)
                && after.permits(&planner, &stream, owner.node).is_err()
            {
                impact.moving += 1;
            }
        } else if has_node(before) || repaired.each_ref().map(has_node) == [true, false] {
            impact.stranded += 1;
            if impact.examples.len() < MAX_EXAMPLES {
                let input = stream.name.to_string();
                impact.examples.push(RegressionExample { input, reason: decision.reason.to_string() });
            }
        } else {
            impact.already_stranded += 1;
        }
    }
    impact
}

fn with_all_nodes_in_service(view: &View) -> View {
    view.nodes().fold(view.clone(), |view, node| view.with_node_in_service(node.id))
}

/// The streams, and whether they are a sample. Those that differ most come first, because the time may not suffice.
fn streams_to_try(view: &View, prefix: &str) -> (Vec<Arc<Stream>>, bool) {
    let first = Vec::from_iter(view.group_members(prefix).take(MAX_STREAMS + 1).cloned());
    let is_sample = first.len() > MAX_STREAMS;

    let mut streams = one_for_each_combination(view, prefix);
    if is_sample {
        let directory = format!("{prefix}/");
        let cases = sample::cases(view, &[view.policy_settings().config.text()], &[]).into_iter();
        let below = cases.filter(|case| case.exists(view) && case.stream.name.starts_with(&directory));
        streams.extend(below.map(|case| case.stream));

        let segments = view.segments(prefix, "").take(MAX_STREAMS);
        let segments = segments.filter_map(|(_, name)| view.stream_by_name(name));
        streams.extend(segments.filter(|stream| !stream.deleted).cloned());
    }
    streams.extend(first);

    let mut seen = BTreeSet::new();
    streams.retain(|stream| seen.insert(stream.id));
    (streams, is_sample)
}

/// A sample of names would miss the one tenant whose own labels do not go with the new ones.
fn one_for_each_combination(view: &View, prefix: &str) -> Vec<Arc<Stream>> {
    let mut combinations = BTreeSet::new();
    let mut streams = Vec::new();
    for (labelled, _) in view.labelled_prefixes(prefix, None) {
        if !combinations.contains(&view.stream_labels(labelled))
            && let Some(stream) = view.group_members(labelled).next()
            && combinations.insert(view.labels_of(stream))
        {
            streams.push(stream.clone());
        }
        if streams.len() == MAX_STREAMS {
            break;
        }
    }
    streams
}
