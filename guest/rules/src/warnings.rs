//! Finds rules that are valid but probably mistakes.

use crate::document::Value;
use crate::list::{self, List, encode_number, number};
use crate::place::{EXCLUDE, PREFER, REQUIRE, Rule, SAME};
use crate::share::Share;
use crate::{place_checks, selector};
use headwater_policy_sdk::v3::Candidate;
use headwater_policy_sdk::v3::report::Finding;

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
            self.0.push(list::encode(&[encode_number(path.line()), message.into()]));
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        list::encode(&self.0)
    }
}

/// Decodes the result of [`Placeholders::encode`].
pub fn placeholders(encoded: &[u8]) -> impl Iterator<Item = Finding> {
    let decode =
        |fields: List| Finding { line: number(fields.get(0)) as u32, message: fields.text(1).to_owned() };
    List(encoded).iter().map(List).map(decode)
}

fn is_placeholder(segment: &str) -> bool {
    let bytes = segment.as_bytes();
    matches!(bytes, [b':', _, ..] | [b'[', .., b']']) || bytes.iter().any(|byte| matches!(byte, b'{' | b'<'))
}

/// Without nodes, returns only the warnings about the file itself.
pub fn all(table: &[u8], encoded_placeholders: &[u8], nodes: &[Candidate]) -> Vec<String> {
    let mut warnings = if nodes.is_empty() { Vec::new() } else { about_nodes(table, nodes) };
    for Finding { line, message } in placeholders(encoded_placeholders) {
        warnings.push(format!("line {line}: {message}"));
    }
    warnings.extend(place_checks::dropped_requirements(table).into_iter().map(|(_, message)| message));

    if warnings.len() > MAX_WARNINGS {
        warnings.truncate(MAX_WARNINGS - 1);
        warnings.push("there are more warnings; correct these to see them".to_owned());
    }
    warnings
}

/// A warning that some rules share.
struct Shared<'a> {
    first: Rule<'a>,
    /// What follows a rule's name.
    text: String,
    others: usize,
}

/// Warns once for all rules with the same problem, because one wrong label of a node can affect them all.
fn about_nodes(table: &[u8], nodes: &[Candidate]) -> Vec<String> {
    let labels = Labels::of(nodes);
    let mut found: Vec<Shared> = Vec::new();
    for rule in Rule::all(table) {
        for warning in check(rule, nodes, &labels) {
            let text = &warning[rule.name().len()..];
            if let Some(shared) = found.iter_mut().find(|shared| shared.text == text) {
                shared.others += usize::from(shared.first != rule);
            } else if found.len() <= MAX_WARNINGS {
                found.push(Shared { first: rule, text: text.to_owned(), others: 0 });
            }
        }
    }

    let describe = |Shared { first, text, others }| match others {
        0 => format!("{}{text}", first.name()),
        _ => format!("{} (like {others} more){text}", first.name()),
    };
    found.into_iter().map(describe).collect()
}

/// Compares a rule with the nodes. Each warning starts with the rule's name.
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
    for key in rule.selector(SAME).iter().map(String::from_utf8_lossy) {
        if !labels.has_key(&key) {
            warnings
                .push(format!("{} needs the same {key}, a label which no available node has", rule.name()));
        }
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

    fn has_key(&self, key: &str) -> bool {
        self.0.binary_search_by(|(known, _)| (*known).cmp(key)).is_ok()
    }

    /// Describes the key of a selector's term if no node has it, and otherwise each value that no node has.
    fn unknown(&self, term: List) -> Vec<String> {
        let key = term.text(0);
        if !self.has_key(key) {
            return vec![format!("the label {key}")];
        }
        let values = (1..term.len()).map(|index| term.text(index));
        let unknown =
            values.filter(|value| self.0.binary_search_by(|known| known.cmp(&(key, value))).is_err());
        unknown.map(|value| format!("{key}={value}")).collect()
    }
}
