//! Compares expected and actual placements. Pure.

use crate::trial::Node;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The expected owners of a case's streams.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a node's id, a list of ids, a table of ids and counts, a table of labels, or a keyword"
)]
pub enum Expected {
    /// This node owns every stream.
    Node(u64),
    /// Each stream is owned by one of these nodes.
    Any(Vec<u64>),
    /// The number of streams on each node.
    Counts(BTreeMap<String, u64>),
    /// Each stream is owned by a node with all of these labels.
    Labels(BTreeMap<String, LabelValues>),
    /// `none`: there is no candidate. `refused`: the policy refuses. `any`: anything but a failure.
    /// `one-node`: all streams, or those of each tenant, share a node.
    Word(String),
}

/// The accepted values of a label.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
pub enum LabelValues {
    /// Only this one.
    One(String),
    /// Any of these.
    Any(Vec<String>),
}

impl LabelValues {
    fn as_slice(&self) -> &[String] {
        match self {
            LabelValues::One(value) => std::slice::from_ref(value),
            LabelValues::Any(values) => values,
        }
    }
}

/// A line of a comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Line {
    /// As expected.
    Same {
        /// What was expected and found.
        same: String,
    },
    /// Not as expected.
    Differs {
        /// What was expected.
        expected: String,
        /// What was found.
        found: String,
    },
}

impl Line {
    pub(super) fn new(right: bool, expected: String, found: String) -> Line {
        if right { Line::Same { same: found } } else { Line::Differs { expected, found } }
    }

    /// Whether the result is as expected.
    pub fn is_same(&self) -> bool {
        matches!(self, Line::Same { .. })
    }
}

/// Where a stream went.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    None,
    Refused,
    Node(u64),
}

/// Stream counts by owner.
pub(super) type Taken = BTreeMap<Owner, u64>;

impl Expected {
    pub(super) fn is(&self, keyword: &str) -> bool {
        matches!(self, Expected::Word(word) if word == keyword)
    }

    pub(super) fn validate(&self, nodes: &BTreeSet<u64>, count: u64) -> Result<(), String> {
        let ids: Vec<u64> = match self {
            Expected::Node(node) => vec![*node],
            Expected::Any(ids) if ids.is_empty() => {
                return Err("`expect` is an empty list; write \"none\"".into());
            }
            Expected::Any(ids) => ids.clone(),
            Expected::Counts(counts) => {
                let total = counts.values().copied().fold(0, u64::saturating_add);
                if total != count {
                    return Err(format!("`count` is {count} but `expect` adds up to {total}"));
                }
                let ids = counts.keys().map(|id| id.parse().map_err(|_| format!("invalid node id {id:?}")));
                ids.collect::<Result<_, _>>()?
            }
            Expected::Labels(_) => Vec::new(),
            Expected::Word(word) if ["one-node", "none", "refused", "any"].contains(&word.as_str()) => {
                Vec::new()
            }
            Expected::Word(word) => {
                return Err(format!(
                    "invalid `expect` {word:?}; the keywords are one-node, none, refused and any"
                ));
            }
        };
        match ids.iter().find(|id| !nodes.contains(id)) {
            Some(unknown) => Err(format!("`expect` refers to unknown node {unknown}")),
            None => Ok(()),
        }
    }

    /// Compares with the actual owners of each tenant's streams. Each count may differ by up to `within`.
    pub(super) fn compare(&self, tenants: &BTreeMap<u64, Taken>, within: u64, nodes: &[Node]) -> Vec<Line> {
        let mut all = Taken::new();
        tenants.values().flatten().for_each(|(who, count)| *all.entry(*who).or_default() += count);
        let taken = &all;
        match self {
            Expected::Word(_) if self.is("one-node") => {
                let line = |(tenant, taken): (&u64, &Taken)| {
                    let is_whole = taken.len() == 1 && taken.keys().all(|who| matches!(who, Owner::Node(_)));
                    let of = if tenants.len() > 1 { format!("tenant {tenant}: ") } else { String::new() };
                    Line::new(is_whole, format!("{of}all on one node"), format!("{of}{}", describe(taken)))
                };
                tenants.iter().map(line).collect()
            }
            Expected::Counts(counts) => by_count(counts, taken, within),
            Expected::Node(node) => vec![self.all_of_them(taken, |who| who == Owner::Node(*node))],
            Expected::Any(ids) => {
                vec![self.all_of_them(taken, |who| matches!(who, Owner::Node(id) if ids.contains(&id)))]
            }
            Expected::Labels(_) => {
                vec![
                    self.all_of_them(
                        taken,
                        |who| matches!(who, Owner::Node(id) if self.has_labels(id, nodes)),
                    ),
                ]
            }
            Expected::Word(_) if self.is("any") => vec![self.all_of_them(taken, |_| true)],
            Expected::Word(_) if self.is("refused") => {
                vec![self.all_of_them(taken, |who| who == Owner::Refused)]
            }
            Expected::Word(_) => vec![self.all_of_them(taken, |who| who == Owner::None)],
        }
    }

    /// Whether a node has the expected labels, if any are named.
    pub(super) fn has_labels(&self, id: u64, nodes: &[Node]) -> bool {
        let Expected::Labels(labels) = self else { return true };
        let Some(node) = nodes.iter().find(|node| node.id == id) else { return false };
        labels
            .iter()
            .all(|(key, values)| node.labels.get(key).is_some_and(|it| values.as_slice().contains(it)))
    }

    fn all_of_them(&self, taken: &Taken, right: impl Fn(Owner) -> bool) -> Line {
        Line::new(taken.keys().all(|who| right(*who)), self.in_words(), describe(taken))
    }

    pub(super) fn in_words(&self) -> String {
        match self {
            Expected::Node(node) => name(Owner::Node(*node)),
            Expected::Any(ids) => {
                let ids: Vec<_> = ids.iter().map(u64::to_string).collect();
                format!("one of nodes {}", ids.join(", "))
            }
            Expected::Counts(_) => "counts".to_owned(),
            Expected::Labels(labels) => {
                let labels =
                    labels.iter().map(|(key, values)| format!("{key}={}", values.as_slice().join("|")));
                format!("a node with {}", Vec::from_iter(labels).join(", "))
            }
            Expected::Word(_) if self.is("none") => name(Owner::None),
            Expected::Word(word) => word.clone(),
        }
    }
}

fn describe(taken: &Taken) -> String {
    match taken.values().sum::<u64>() {
        1 => taken.keys().map(|who| name(*who)).collect(),
        _ => Vec::from_iter(taken.iter().map(|(who, count)| format!("{}: {count}", name(*who)))).join(", "),
    }
}

fn by_count(counts: &BTreeMap<String, u64>, taken: &Taken, within: u64) -> Vec<Line> {
    let mut wanted: BTreeMap<Owner, u64> =
        counts.iter().filter_map(|(id, count)| Some((Owner::Node(id.parse().ok()?), *count))).collect();
    for who in taken.keys() {
        wanted.entry(*who).or_default();
    }
    let lines = wanted.into_iter().map(|(who, expected)| {
        let found = taken.get(&who).copied().unwrap_or_default();
        let tolerance = if within > 0 { format!(" (within {within})") } else { String::new() };
        let expected_line = format!("{}: {expected}{tolerance}", name(who));
        let found_line = format!("{}: {found}", name(who));
        Line::new(found.abs_diff(expected) <= within, expected_line, found_line)
    });
    lines.collect()
}

fn name(who: Owner) -> String {
    match who {
        Owner::None => "no node".to_owned(),
        Owner::Refused => "refused".to_owned(),
        Owner::Node(id) => format!("node {id}"),
    }
}
