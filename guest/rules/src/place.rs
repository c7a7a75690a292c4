//! `[[place]]` rules. The table is a map from paths to rule numbers, followed by the list of rules.

use crate::document::{self, Result, Value};
use crate::list::{self, List, encode_number, number};
use crate::prefix::{self, MAX_PREFIX};
use crate::{ranges, selector};
use headwater_policy_sdk::v3::draw::{Lot, hash};
use headwater_policy_sdk::v3::{Candidate, Context, Inputs, Subject, Trigger, Verdict, by_ratio, writers};
use std::collections::BinaryHeap;

const KEYS: [&str; 7] =
    ["prefix", "require", "exclude", "prefer", "nodes-per-tenant", "together", "follow-writers"];
const MAX_RULES: usize = 1024;
const MAX_WARNINGS: usize = 20;
/// Bytes of a path that select its rule and tenant.
const MAX_PATH: usize = 3 * MAX_PREFIX;

// The fields of a compiled rule.
const PREFIX: usize = 0;
const REQUIRE: usize = 1;
const EXCLUDE: usize = 2;
const PREFER: usize = 3;
const NODES_PER_TENANT: usize = 4;
const TOGETHER: usize = 5;
const FOLLOW_WRITERS: usize = 6;

pub fn compile(section: Option<Value>) -> Result<Vec<u8>> {
    let mut prefixes: Vec<(ranges::Range, usize)> = Vec::new();
    let mut rules = Vec::new();
    for rule in document::rules(section, MAX_RULES)? {
        let [prefix, require, exclude, prefer, nodes, together, follow] = rule.fields(KEYS)?;
        let prefix = prefix.ok_or_else(|| rule.error("missing key `prefix`; \"/\" matches all streams"))?;
        let range = prefix::parse(prefix)?;
        let nodes = nodes.map_or(Ok(0), |nodes| {
            nodes.number().filter(|count| *count > 0).ok_or_else(|| nodes.must("be a number from 1 to 65535"))
        })?;
        let Err(position) = prefixes.binary_search_by(|(other, _)| other.start.cmp(&range.start)) else {
            return Err(prefix.error("an earlier rule has the same prefix"));
        };
        let fields = [
            range.start.clone(),
            selector::compile(require)?,
            selector::compile(exclude)?,
            selector::compile(prefer)?,
            encode_number(nodes.into()),
            compile_flag(together)?,
            compile_flag(follow)?,
        ];
        prefixes.insert(position, (range, rules.len()));
        rules.push(list::encode(&fields));
    }
    // In sorted order, a longer prefix overwrites the shorter ones that contain it.
    let paths = ranges::encode(&prefixes, &|value, rule| *value = encode_number(rule));
    Ok(list::encode(&[paths, list::encode(&rules)]))
}

fn compile_flag(value: Option<Value>) -> Result<Vec<u8>> {
    Ok(vec![value.map_or(Ok(false), Value::boolean)?.into()])
}

/// A compiled rule.
#[derive(Clone, Copy)]
struct Rule<'a>(List<'a>);

impl<'a> Rule<'a> {
    fn all(table: &'a [u8]) -> impl Iterator<Item = Self> {
        List(List(table).get(1)).iter().map(|rule| Self(List(rule)))
    }

    /// Returns the rule for a normalized path.
    fn find(table: &'a [u8], path: &[u8]) -> Option<Self> {
        match ranges::get(List(table).get(0), path) {
            [] => None,
            index => Some(Self(List(List(List(table).get(1)).get(number(index))))),
        }
    }

    fn has(self, flag: usize) -> bool {
        self.0.get(flag) == [1]
    }

    fn selector(self, field: usize) -> List<'a> {
        List(self.0.get(field))
    }

    fn permits(self, node: &Candidate) -> bool {
        let require = self.selector(REQUIRE);
        selector::score(require, node) == require.len() && selector::score(self.selector(EXCLUDE), node) == 0
    }

    fn has_constraints(self) -> bool {
        self.selector(REQUIRE).len() + self.selector(EXCLUDE).len() > 0
    }

    /// Names the rule and its constraints.
    fn describe(self) -> String {
        let mut text = format!("rule \"{}\"", String::from_utf8_lossy(self.0.get(PREFIX)));
        let (require, exclude) = (self.selector(REQUIRE), self.selector(EXCLUDE));
        if require.len() > 0 {
            text += &format!(" requires {}", selector::describe(require));
        }
        if exclude.len() > 0 {
            text += if require.len() > 0 { " and excludes " } else { " excludes " };
            text += &selector::describe(exclude);
        }
        text
    }

    /// Splits a matching path where the segment after the prefix begins.
    fn split_at_tenant(self, path: &[u8]) -> (&[u8], &[u8]) {
        let prefix = self.0.get(PREFIX).len();
        path.split_at(prefix + path[prefix..].iter().take_while(|byte| **byte == b'/').count())
    }
}

pub fn inputs(table: &[u8]) -> Inputs {
    let any = |flag| Rule::all(table).any(|rule| rule.has(flag));
    Inputs::new(any(FOLLOW_WRITERS), any(TOGETHER))
}

pub fn group<'a>(table: &[u8], name: &'a str) -> Option<&'a str> {
    let path = prefix::normalize(name, MAX_PATH);
    let (before, rest) = Rule::find(table, &path).filter(|rule| rule.has(TOGETHER))?.split_at_tenant(&path);
    // Normalizing changes offsets, but not the number of slashes.
    let slashes = before.iter().filter(|byte| **byte == b'/').count();
    let end = name.match_indices('/').nth(slashes).map_or(name.len(), |(end, _)| end);
    (!rest.is_empty()).then(|| &name[..end])
}

pub fn warnings(table: &[u8], nodes: &[Candidate]) -> Vec<String> {
    let warning = |rule: Rule| {
        let mut permitted = nodes.iter().filter(|node| rule.permits(node)).peekable();
        let prefer = rule.selector(PREFER);
        let problem = if permitted.peek().is_none() {
            rule.has_constraints()
                .then_some(": no node matches, so its streams get 503 until one does")?
                .to_owned()
        } else if prefer.len() > 0 && permitted.all(|node| selector::score(prefer, node) == 0) {
            format!(", prefers {}: no node matches, so this has no effect", selector::describe(prefer))
        } else {
            return None;
        };
        Some(format!("{}{problem}", rule.describe()))
    };
    Rule::all(table).filter_map(warning).take(MAX_WARNINGS).collect()
}

pub fn decide(table: &[u8], subject: &Subject, candidates: &[Candidate], context: &Context) -> Verdict {
    let path = prefix::normalize(&subject.name, MAX_PATH);
    let mut nodes: Vec<_> = candidates.iter().collect();
    let Some(rule) = Rule::find(table, &path) else {
        return lowest_ratio(subject, &nodes, "no rule matches".into());
    };
    let mut reason = rule.describe();

    if rule.has_constraints() {
        nodes.retain(|node| rule.permits(node));
        if nodes.is_empty() {
            return Verdict::refuse(match (subject.trigger, candidates) {
                (Trigger::Check, [node]) => format!("{reason}: node {} does not match", node.id),
                _ => format!("{reason}: no such node is available"),
            });
        }
    }

    let prefer = rule.selector(PREFER);
    if prefer.len() > 0 {
        let best = keep_preferred(&mut nodes, prefer);
        reason += &format!(", prefers {} ({best} of {} met)", selector::describe(prefer), prefer.len());
    }

    let count = number(rule.0.get(NODES_PER_TENANT));
    if count > 0 {
        let tenant = rule.split_at_tenant(&path).1.split(|byte| *byte == b'/').next();
        let tenant = String::from_utf8_lossy(tenant.unwrap_or_default());
        keep_shard(&mut nodes, hash(&tenant), count);
        reason += &format!(", nodes of tenant \"{tenant}\"");
    }

    let chosen = if rule.has(FOLLOW_WRITERS) {
        writers::follow(subject, &nodes, context, &writers::Limits::default())
    } else if context.group.is_some() {
        context.fewest_groups(nodes.iter().copied()).map(|node| (node, "fewest groups per slot".to_owned()))
    } else {
        None
    };
    match chosen {
        Some((node, why)) => Verdict::node(node, format!("{reason}: {why}")),
        None => lowest_ratio(subject, &nodes, reason),
    }
}

/// Keeps the nodes with the highest score, and returns that score.
fn keep_preferred(nodes: &mut Vec<&Candidate>, prefer: List) -> usize {
    let scores: Vec<_> = nodes.iter().map(|node| selector::score(prefer, node)).collect();
    let best = scores.iter().copied().max().unwrap_or(0);
    let mut scores = scores.into_iter();
    nodes.retain(|_| scores.next() == Some(best));
    best
}

/// Keeps `count` nodes by weighted rendezvous hashing, so that membership changes affect few tenants.
fn keep_shard(nodes: &mut Vec<&Candidate>, tenant: u64, count: usize) {
    let mut lowest = BinaryHeap::new();
    for node in nodes.iter() {
        lowest.push(Lot::draw(tenant, node));
        if lowest.len() > count {
            lowest.pop();
        }
    }
    nodes.retain(|node| Some(&Lot::draw(tenant, node)) <= lowest.peek());
}

fn lowest_ratio(subject: &Subject, nodes: &[&Candidate], reason: String) -> Verdict {
    // In a rebalance the owner wins a tie, because moving the stream would gain nothing.
    let owner = subject.previous.filter(|_| subject.trigger == Trigger::Rebalance);
    let Some(best) = nodes.iter().min_by(|a, b| by_ratio(a, b)) else {
        return Verdict::no_preference(reason);
    };
    let scaled = |a: &Candidate, b: &Candidate| u128::from(a.assigned) * u128::from(b.slots);
    let tied = nodes.iter().find(|node| Some(node.id) == owner && scaled(node, best) == scaled(best, node));
    Verdict::node(tied.unwrap_or(best).id, reason + ": fewest streams per slot")
}
