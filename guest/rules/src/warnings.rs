//! Finds rules that are valid but probably mistakes.

use crate::document::Value;
use crate::list::{self, List};
use crate::place::{LIFTS_REQUIRE, PREFER, REQUIRE, Rule};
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
    let unmet = Rule::all(table).filter(|_| !nodes.is_empty()).filter_map(|rule| unmet(rule, nodes));
    let placeholders = (0..placeholders.len()).map(|index| placeholders.text(index).to_owned());
    let dropped = ranked.iter().rev().filter_map(|rule| dropped_require(table, rule, &ranked));
    unmet.chain(placeholders).chain(dropped).take(MAX_WARNINGS).collect()
}

fn unmet(rule: Rule, nodes: &[Candidate]) -> Option<String> {
    let mut permitted = nodes.iter().filter(|node| rule.permits(node)).peekable();
    let prefer = rule.selector(PREFER);
    let problem = if permitted.peek().is_none() {
        ": no node matches, so its streams get 503 until one does".to_owned()
    } else if prefer.len() > 0 && permitted.all(|node| selector::score(prefer, node) == 0) {
        format!(", prefers {}: no node matches, so this has no effect", selector::describe(prefer))
    } else {
        return None;
    };
    Some(format!("{}{problem}", rule.describe()))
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
