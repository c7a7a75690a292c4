//! Finds rules that are valid but probably mistakes.

use crate::document::Value;
use crate::list::{self, List};
use crate::place::{EXCLUDE, LIFTS_REQUIRE, PREFER, REQUIRE, Rule};
use crate::share::Share;
use crate::{pattern, selector};
use headwater_policy_sdk::v3::Candidate;

/// The host's limit.
const MAX_WARNINGS: usize = 20;

/// Warnings about placeholders. They need the text of the file, so they are collected while it is compiled.
#[derive(Default)]
pub struct Placeholders(Vec<Vec<u8>>);

impl Placeholders {
    pub fn check(&mut self, path: Value, remedy: &str) {
        if self.0.len() < MAX_WARNINGS
            && let Some(segment) = path.string().unwrap_or_default().split('/').find(|it| is_placeholder(it))
        {
            let message =
                format!("\"{segment}\" in `{}` is literal text, not a placeholder; {remedy}", path.key);
            self.0.push(path.error(&message).into());
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        list::encode(&self.0)
    }
}

fn is_placeholder(segment: &str) -> bool {
    let bytes = segment.as_bytes();
    matches!(bytes, [b':', _, ..] | [b'[', .., b']']) || bytes.iter().any(|byte| matches!(byte, b'{' | b'<'))
}

/// Without nodes, as in `policy check`, returns only the warnings about the file itself.
pub fn all(table: &[u8], placeholders: List, nodes: &[Candidate]) -> Vec<String> {
    let mut ranked: Vec<Ranked> = Vec::new();
    for rule in Rule::all(table).map(Ranked::new) {
        ranked.insert(ranked.partition_point(|other| other.rank >= rule.rank), rule);
    }
    let labels = Labels::of(nodes);
    let about_nodes =
        Rule::all(table).filter(|_| !nodes.is_empty()).flat_map(|rule| check(rule, nodes, &labels));
    let placeholders = (0..placeholders.len()).map(|index| placeholders.text(index).to_owned());
    let dropped = ranked.iter().rev().filter_map(|rule| dropped_require(table, rule, &ranked));
    let mut warnings: Vec<_> =
        about_nodes.chain(placeholders).chain(dropped).take(MAX_WARNINGS + 1).collect();
    if warnings.len() > MAX_WARNINGS {
        warnings.truncate(MAX_WARNINGS - 1);
        warnings.push("there are more warnings; correct these to see them".to_owned());
    }
    warnings
}

/// Compares a rule with the nodes.
fn check(rule: Rule, nodes: &[Candidate], labels: &Labels) -> Vec<String> {
    let mut warnings = Vec::new();
    let unmet = unmet_selector(rule, nodes);
    if let Some(field) = unmet {
        let prefer = selector::describe(rule.selector(PREFER));
        warnings.push(match field {
            PREFER => {
                format!("{}, prefers {prefer}: no node matches, so this has no effect", rule.describe())
            }
            _ => format!("{}: no node matches, so its streams get 503 until one does", rule.describe()),
        });
    }
    for (field, verb) in [(REQUIRE, "requires"), (EXCLUDE, "excludes"), (PREFER, "prefers")] {
        let terms = rule.selector(field);
        // The warning above has named the only label.
        if unmet == Some(field) && terms.len() == 1 {
            continue;
        }
        warnings.extend(unknown_labels(rule, verb, terms, labels));
    }
    // A selector's combination of labels is checked only if no other warning explains why it matches nothing.
    let has_nodes = unmet != Some(REQUIRE);
    for choice in rule.choices().iter().map(List) {
        let unknown = unknown_labels(rule, "prefers", choice, labels);
        if has_nodes && unknown.is_empty() {
            warnings.extend(unmet_choice(rule, choice, nodes));
        }
        warnings.extend(unknown);
    }
    if let Some(share) = rule.share() {
        let unknown = unknown_labels(rule, "has a share for", share.labels, labels);
        if has_nodes {
            warnings.extend(unmet_remainder(rule, share, nodes));
        }
        if has_nodes && unknown.is_empty() {
            warnings.extend(unmet_share(rule, share, nodes));
        }
        warnings.extend(unknown);
    }
    warnings
}

fn unknown_labels(rule: Rule, verb: &str, terms: List, labels: &Labels) -> Vec<String> {
    let unknown = terms.iter().flat_map(|term| labels.unknown(List(term)));
    unknown.map(|label| format!("{} {verb} {label}, which no available node has", rule.name())).collect()
}

fn unmet_choice(rule: Rule, choice: List, nodes: &[Candidate]) -> Option<String> {
    if nodes.iter().any(|node| selector::matches(choice, node) && rule.permits(node)) {
        return None;
    }
    let (rule, choice) = (rule.describe(), selector::describe(choice));
    Some(format!("{rule}, prefers {choice}: no node matches, so this choice has no effect"))
}

fn unmet_share(rule: Rule, share: Share, nodes: &[Candidate]) -> Option<String> {
    if share.is_empty() || nodes.iter().any(|node| share.reserves(node) && rule.permits(node)) {
        return None;
    }
    Some(format!("{}, {}: no node matches, so this has no effect", rule.describe(), share.describe()))
}

/// Warns if a share leaves no node for the streams outside it.
fn unmet_remainder(rule: Rule, share: Share, nodes: &[Candidate]) -> Option<String> {
    if share.is_full() || nodes.iter().any(|node| !share.reserves(node) && rule.permits(node)) {
        return None;
    }
    Some(format!(
        "{}, {}: no other node matches, so the other streams get 503",
        rule.describe(),
        share.describe()
    ))
}

/// The selector that leaves the rule without a node, or that has no effect.
fn unmet_selector(rule: Rule, nodes: &[Candidate]) -> Option<usize> {
    let mut permitted = nodes.iter().filter(|node| rule.permits(node)).peekable();
    if permitted.peek().is_none() {
        return Some(REQUIRE);
    }
    let prefer = rule.selector(PREFER);
    (prefer.len() > 0 && permitted.all(|node| selector::score(prefer, node) == 0)).then_some(PREFER)
}

/// The sorted keys and values of the labels of all nodes.
struct Labels<'a>(Vec<(&'a str, &'a str)>);

impl<'a> Labels<'a> {
    fn of(nodes: &'a [Candidate]) -> Self {
        let mut labels = Vec::new();
        for label in nodes.iter().flat_map(|node| &node.labels) {
            let pair = (label.key.as_str(), label.value.as_str());
            if let Err(position) = labels.binary_search(&pair) {
                labels.insert(position, pair);
            }
        }
        Self(labels)
    }

    /// Describes the key of a selector's term if no node has it, and otherwise each value that no node has.
    fn unknown(&self, term: List) -> Vec<String> {
        let key = term.text(0);
        if self.0.binary_search_by(|(known, _)| (*known).cmp(key)).is_err() {
            return vec![format!("the label {key}")];
        }
        let values = (1..term.len()).map(|index| term.text(index));
        let unknown =
            values.filter(|value| self.0.binary_search_by(|known| known.cmp(&(key, value))).is_err());
        unknown.map(|value| format!("{key}={value}")).collect()
    }
}

/// A rule, decoded once for comparison with all others.
struct Ranked<'a> {
    rule: Rule<'a>,
    rank: usize,
    is_pattern: bool,
    segments: Vec<&'a [u8]>,
}

impl<'a> Ranked<'a> {
    fn new(rule: Rule<'a>) -> Self {
        let path = rule.path();
        Self {
            rule,
            rank: pattern::rank(path),
            is_pattern: rule.is_pattern(),
            segments: pattern::segments(path),
        }
    }
}

/// Warns if `child` takes streams from a rule that requires a label which `child` does not mention.
fn dropped_require(table: &[u8], child: &Ranked, ranked: &[Ranked]) -> Option<String> {
    if child.rule.has(LIFTS_REQUIRE) {
        return None;
    }
    let path = child.rule.path();
    // Comparing all pairs of prefixes would take too much fuel.
    let enclosing = Rule::find_prefix(table, &path[..path.len() - 1]);
    for parent in &ranked[ranked.partition_point(|other| other.rank >= child.rank)..] {
        if !child.is_pattern && !parent.is_pattern && enclosing != Some(parent.rule) {
            continue;
        }
        let Some(shared) = pattern::intersect(&child.segments, &parent.segments) else { continue };
        let is_inside = shared == path;
        if let Some(labels) = selector::missing(parent.rule.selector(REQUIRE), child.rule.selector(REQUIRE)) {
            let name = String::from_utf8_lossy(&shared);
            if !is_inside && Rule::find(table, &name, &shared) != Some(child.rule) {
                continue;
            }
            let remedy = match is_inside || pattern::has_partial_star(&shared) {
                true => "rules inherit nothing, so repeat it in `require`".to_owned(),
                false => format!("add a rule for \"{name}\" that repeats it"),
            };
            let (child, parent) = (child.rule.name(), parent.rule.name());
            return Some(format!("{child} drops {labels}, which {parent} requires; {remedy}"));
        }
        if is_inside {
            break;
        }
    }
    None
}
