//! Adds a stream for each combination of labels that is in use to the sample of a rehearsal.

use super::sample::{self, Case};
use headwater_node_admin_api::stream_groups::first_segment;
use headwater_node_metadata::{LabelChange, StreamLabels, View};
use headwater_node_policy::{LabelKeys, Policies};
use std::collections::{BTreeMap, BTreeSet};

const MAX_COMBINATIONS: usize = 256;
/// Each combination is tried under so many of the configured paths below its prefix.
const MAX_PATHS: usize = 8;

/// The labels that the policy of `view` reads.
pub(super) fn keys_of(policies: &Policies, view: &View) -> LabelKeys {
    let trial = policies.trial(view.active_policy().policy, &view.policy_settings().config);
    trial.map(|trial| trial.label_keys().clone()).unwrap_or_default()
}

/// Adds the cases for the labels that the policy of either view reads in placement.
pub(super) fn add_for_placement(
    policies: &Policies,
    views: [&View; 2],
    cases: &mut Vec<Case>,
    gaps: &mut Vec<String>,
) {
    let keys = views.map(|view| keys_of(policies, view).place).concat();
    add(views, &keys, "placement", cases, gaps);
}

/// Adds the cases for the combinations of `keys` in the first view. `decision` names their reader in a gap.
pub(super) fn add(
    views: [&View; 2],
    keys: &[String],
    decision: &str,
    cases: &mut Vec<Case>,
    gaps: &mut Vec<String>,
) {
    if keys.is_empty() {
        return;
    }

    let [view, _] = views;
    let configs = views.map(|view| view.policy_settings().config.text());
    let paths = BTreeSet::from_iter(configs.into_iter().flat_map(sample::paths_in));
    let mut combinations = combinations(view, keys, &paths);
    if combinations.len() > MAX_COMBINATIONS {
        gaps.push(format!(
            "{decision} was tried with only {MAX_COMBINATIONS} of the {} combinations of labels in use",
            combinations.len()
        ));
        keep_most_different(&mut combinations, &configs.concat());
    }

    let mut positions = BTreeMap::new();
    positions.extend(cases.iter().enumerate().map(|(position, case)| (case.stream.name.clone(), position)));
    for Combination { prefix, labels } in combinations {
        let below = paths.iter().filter_map(|path| path_below(prefix, path)).take(MAX_PATHS);
        for start in below.chain([format!("{prefix}/")]) {
            let case = case_with(view, &start, keys, &labels);
            let position = *positions.entry(case.stream.name.clone()).or_insert(cases.len());
            if position == cases.len() {
                cases.push(case);
            }
            cases[position].is_labelled = true;
        }
    }
}

/// The labels that a policy would see, with a prefix whose streams have them.
struct Combination<'a> {
    prefix: &'a str,
    labels: StreamLabels,
}

/// A combination counts again under each first segment that the configurations name, because other rules apply there.
fn combinations<'a>(view: &'a View, keys: &[String], paths: &BTreeSet<&str>) -> Vec<Combination<'a>> {
    let named = BTreeSet::from_iter(paths.iter().map(|path| first_segment(path).trim_end_matches('/')));

    let mut found = BTreeMap::new();
    for (prefix, _) in view.labelled_prefixes("", None) {
        let labels = visible_labels(view, prefix, keys);
        if labels.is_empty() {
            continue;
        }

        let segment = named.get(first_segment(prefix).trim_end_matches('/'));
        let (example, has_streams) = found.entry((labels, segment)).or_insert((prefix, false));
        // An existing stream says more than a made-up one.
        if !*has_streams && view.has_streams_below(prefix) {
            *example = prefix;
            *has_streams = true;
        }
    }
    found.into_iter().map(|((labels, _), (prefix, _))| Combination { prefix, labels }).collect()
}

fn visible_labels(view: &View, name: &str, keys: &[String]) -> StreamLabels {
    view.stream_labels(name).iter().filter(|(key, _)| keys.iter().any(|read| read == key)).collect()
}

/// Takes turns among the kinds of combinations, so that a label with a value for each tenant displaces no rare one.
/// Combinations are of one kind if they differ only in values that `config` does not name.
fn keep_most_different(combinations: &mut Vec<Combination<'_>>, config: &str) {
    let words = BTreeSet::from_iter(config.split(|c: char| c.is_whitespace() || "\"'=,[]{}".contains(c)));

    let mut counts = BTreeMap::<StreamLabels, usize>::new();
    let mut turns = Vec::new();
    for combination in combinations.drain(..) {
        let kind = combination.labels.iter().map(|(key, value)| (key, *words.get(value).unwrap_or(&"*")));
        let count = counts.entry(kind.collect()).or_default();
        *count += 1;
        turns.push((*count, combination));
    }

    turns.sort_by_key(|(turn, _)| *turn);
    combinations.extend(turns.into_iter().take(MAX_COMBINATIONS).map(|(_, combination)| combination));
}

/// The start of the names below `prefix` that a configured path is about, if it is about only some of them.
fn path_below(prefix: &str, path: &str) -> Option<String> {
    let mut segments = path.split('/');
    for own in prefix.split('/') {
        if !segments.next().is_some_and(|segment| segment == own || segment == "*") {
            return None;
        }
    }

    let rest = Vec::from_iter(segments).join("/");
    (!rest.is_empty()).then(|| sample::example_prefix(&format!("{prefix}/{rest}")))
}

/// A stream whose name starts with `start`. The first one may have other labels from a longer prefix.
fn case_with(view: &View, start: &str, keys: &[String], labels: &StreamLabels) -> Case {
    let case = sample::under(view, start);
    if visible_labels(view, &case.stream.name, keys) == *labels { case } else { sample::made_up(view, start) }
}

/// The views in which a stream also has those of `keys` that it lacks, with the values of some node.
pub(super) fn completions(view: &View, name: &str, keys: &[String]) -> impl Iterator<Item = View> {
    let own = view.stream_labels(name);
    let is_missing = |key: &String| keys.contains(key) && own.get(key).is_none();

    let mut additions = BTreeSet::new();
    for node in view.registered_nodes() {
        let mut labels = BTreeMap::clone(&node.labels);
        labels.retain(|key, _| is_missing(key));
        additions.insert(labels);
    }

    additions.into_iter().filter(|set| !set.is_empty()).filter_map(move |set| {
        view.with_labels(&LabelChange { prefix: name.to_owned(), set, ..LabelChange::default() }).ok()
    })
}
