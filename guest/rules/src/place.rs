//! `[[place]]` rules. The table is a map from paths to rule numbers, followed by the list of rules.

use crate::document::{self, Result, Value};
use crate::list::{self, List, encode_number, number};
use crate::prefix::{self, MAX_PREFIX};
use crate::{ranges, selector};
use headwater_policy_sdk::v3::draw::{Lot, hash};
use headwater_policy_sdk::v3::{Candidate, Subject, Trigger, Verdict, by_ratio};
use std::collections::BinaryHeap;

const MAX_RULES: usize = 1024;
/// Bytes of a path that select its rule and tenant.
const MAX_PATH: usize = 3 * MAX_PREFIX;

// The fields of a compiled rule.
const PREFIX_LENGTH: usize = 0;
const REQUIRE: usize = 1;
const PREFER: usize = 2;
const NODES_PER_TENANT: usize = 3;

pub fn compile(section: Option<Value>) -> Result<Vec<u8>> {
    let mut prefixes: Vec<(ranges::Range, usize)> = Vec::new();
    let mut rules = Vec::new();
    for rule in document::rules(section, MAX_RULES)? {
        let [prefix, require, prefer, nodes] =
            rule.fields(["prefix", "require", "prefer", "nodes-per-tenant"])?;
        let prefix = prefix.ok_or_else(|| rule.error("missing key `prefix`; \"/\" matches all streams"))?;
        let range = prefix::parse(prefix)?;
        let nodes = nodes.map_or(Ok(0), |nodes| {
            nodes.number().filter(|count| *count > 0).ok_or_else(|| nodes.must("be a number from 1 to 65535"))
        })?;
        let Err(position) = prefixes.binary_search_by(|(other, _)| other.start.cmp(&range.start)) else {
            return Err(prefix.error("an earlier rule has the same prefix"));
        };
        let fields = [
            encode_number(range.start.len()),
            selector::compile(require)?,
            selector::compile(prefer)?,
            encode_number(nodes.into()),
        ];
        prefixes.insert(position, (range, rules.len()));
        rules.push(list::encode(&fields));
    }
    // In sorted order, a longer prefix overwrites the shorter ones that contain it.
    let paths = ranges::encode(&prefixes, &|value, rule| *value = encode_number(rule));
    Ok(list::encode(&[paths, list::encode(&rules)]))
}

pub fn decide(table: &[u8], subject: &Subject, candidates: &[Candidate]) -> Verdict {
    let (paths, rules) = (List(table).get(0), List(List(table).get(1)));
    let path = prefix::normalize(&subject.name, MAX_PATH);
    let mut nodes: Vec<_> = candidates.iter().collect();
    let rule = match ranges::get(paths, &path) {
        [] => return lowest_ratio(subject, &nodes, "no rule matches".into()),
        index => List(rules.get(number(index))),
    };
    let (prefix, rest) = path.split_at(number(rule.get(PREFIX_LENGTH)));
    let mut reason = format!("rule \"{}\"", String::from_utf8_lossy(prefix));

    let require = List(rule.get(REQUIRE));
    if require.len() > 0 {
        reason += &format!(" requires {}", selector::describe(require));
        nodes.retain(|node| selector::score(require, node) == require.len());
        if nodes.is_empty() {
            return Verdict::refuse(match (subject.trigger, candidates) {
                (Trigger::Check, [node]) => format!("{reason}: node {} does not match", node.id),
                _ => format!("{reason}: no such node is available"),
            });
        }
    }

    let prefer = List(rule.get(PREFER));
    if prefer.len() > 0 {
        let best = keep_preferred(&mut nodes, prefer);
        reason += &format!(", prefers {} ({best} of {} met)", selector::describe(prefer), prefer.len());
    }

    let count = number(rule.get(NODES_PER_TENANT));
    if count > 0 {
        let tenant = rest.split(|byte| *byte == b'/').find(|segment| !segment.is_empty());
        let tenant = String::from_utf8_lossy(tenant.unwrap_or_default());
        keep_shard(&mut nodes, hash(&tenant), count);
        reason += &format!(", nodes of tenant \"{tenant}\"");
    }
    lowest_ratio(subject, &nodes, reason)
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
