//! Finds the placement rules that never apply, or that lift a constraint of another.

use crate::list::List;
use crate::place::{LIFTS_REQUIRE, REQUIRE, Rule, SAME, WHEN};
use crate::{pattern, selector, when};
use headwater_policy_sdk::v3::StreamLabels;
use headwater_policy_sdk::v3::report::Condition;

/// Bounds the fuel of a check.
const MAX_FINDINGS: usize = 21;

/// A rule, decoded once for comparison with all others.
struct Ranked<'a> {
    rule: Rule<'a>,
    rank: usize,
    is_pattern: bool,
    segments: Vec<&'a [u8]>,
    when: Vec<Condition>,
}

impl<'a> Ranked<'a> {
    fn new(rule: Rule<'a>) -> Self {
        let path = rule.path();
        Self {
            rule,
            rank: pattern::rank(path),
            is_pattern: rule.is_pattern(),
            segments: pattern::segments(path),
            when: when::conditions(rule.selector(WHEN)),
        }
    }
}

/// The rules that take streams from a rule that constrains a label which they do not mention.
pub fn dropped_requirements(table: &[u8]) -> Vec<(Rule<'_>, String)> {
    // In the order in which they are tried.
    let mut ranked: Vec<Ranked> = Vec::new();
    for rule in Rule::all(table).map(Ranked::new) {
        ranked.insert(ranked.partition_point(|other| other.rank >= rule.rank), rule);
    }

    let check = |at: usize| Some((ranked[at].rule, dropped_requirement(&ranked[at], &ranked[at + 1..])?));
    (0..ranked.len()).rev().filter_map(check).take(MAX_FINDINGS).collect()
}

fn dropped_requirement(child: &Ranked, later: &[Ranked]) -> Option<String> {
    if child.rule.has(LIFTS_REQUIRE) {
        return None;
    }

    let path = child.rule.path();
    // Comparing all pairs of prefixes would take too much fuel.
    let mut enclosing = child.rule.next();
    for parent in later {
        if !child.is_pattern && !parent.is_pattern {
            if enclosing != Some(parent.rule) {
                continue;
            }
            enclosing = parent.rule.next();
        }
        if parent.rank == child.rank && parent.rule.path() != path {
            continue;
        }

        let Some(shared) = pattern::intersect(&child.segments, &parent.segments) else { continue };
        let is_inside = shared == path;
        if let Some(labels) = dropped_labels(parent.rule, child.rule) {
            let Some(conditions) = when::both(&child.when, &parent.when) else { continue };
            if !when::examples(&conditions)
                .any(|labels| find(child.rule, &shared, &labels) == Some(child.rule))
            {
                continue;
            }

            let remedy = if !is_inside && !pattern::has_partial_star(&shared) {
                format!("add a rule for \"{}\" that repeats it", String::from_utf8_lossy(&shared))
            } else if parent.rule.selector(SAME).len() > 0 {
                "rules inherit nothing, so repeat it in `same` or `require`".to_owned()
            } else {
                "rules inherit nothing, so repeat it in `require`".to_owned()
            };
            let (child, parent) = (child.rule.name(), parent.rule.name());
            return Some(format!("{child} drops {labels}, which {parent} requires; {remedy}"));
        }
        if is_inside && when::implies(&child.when, &parent.when) {
            break;
        }
    }
    None
}

/// Describes the labels that `parent` constrains and `child` does not mention, if there are any.
fn dropped_labels(parent: Rule, child: Rule) -> Option<String> {
    let is_dropped = |key: &[u8]| {
        let required = child.selector(REQUIRE).iter().map(|term| List(term).get(0));
        required.chain(child.selector(SAME).iter()).all(|own| own != key)
    };

    let mut dropped = Vec::new();
    for term in parent.selector(REQUIRE).iter().map(List).filter(|term| is_dropped(term.get(0))) {
        dropped.push(selector::describe_term(term));
    }
    for key in parent.selector(SAME).iter().filter(|key| is_dropped(key)) {
        dropped.push(format!("the same {}", String::from_utf8_lossy(key)));
    }
    (!dropped.is_empty()).then(|| dropped.join(", "))
}

/// Describes a rule whose streams all meet the `when` of earlier rules with its path.
pub fn hidden(rule: Rule<'_>) -> Option<(Rule<'_>, String)> {
    let conditions = when::conditions(rule.selector(WHEN));
    if conditions.is_empty() {
        return None;
    }

    let mut hiding = None;
    for labels in when::examples(&conditions) {
        let earlier = find(rule, rule.path(), &labels).filter(|found| *found != rule)?;
        let covers_all_labels = || when::implies(&conditions, &when::conditions(earlier.selector(WHEN)));
        if !when::has_all_examples(&conditions) && !covers_all_labels() {
            return None;
        }
        hiding = hiding.or(Some(earlier));
    }

    let (name, hiding) = (rule.name(), hiding?.name());
    Some((rule, format!("{name} never applies, because {hiding} comes first; move it up or remove it")))
}

/// The rule for a normalized path, in the table of `rule`.
fn find<'a>(rule: Rule<'a>, path: &[u8], labels: &StreamLabels) -> Option<Rule<'a>> {
    Rule::find(rule.table, &String::from_utf8_lossy(path), path, labels)
}
