//! `[[place]]` rules.

use crate::document::{self, Result, Value};
use crate::list::{self, List, encode_number, number};
use crate::prefix::{self, MAX_PREFIX};
use crate::share::{self, Share};
use crate::strategy::{self, Strategy};
use crate::warnings::Placeholders;
use crate::{fallback, pattern, ranges, selector};
use headwater_policy_sdk::v3::draw::{Lot, hash};
use headwater_policy_sdk::v3::{Candidate, Context, Inputs, NodeId, Subject, Trigger, Verdict};
use std::borrow::Cow;
use std::collections::BinaryHeap;

const KEYS: [&str; 12] = [
    "prefix",
    "pattern",
    "require",
    "exclude",
    "share",
    "prefer",
    "nodes-per-tenant",
    "together",
    "choose",
    "max-appends",
    "max-streams",
    "follow-writers",
];
const MAX_RULES: usize = 1024;
const MAX_PATTERNS: usize = 32;
/// Bytes of a path that select its prefix and tenant.
const MAX_PATH: usize = 3 * MAX_PREFIX;

// The fields of the table.
/// A map from paths to the numbers of rules with a `prefix`.
const PREFIXES: usize = 0;
const RULES: usize = 1;
/// The numbers of rules with a `pattern`, by descending rank.
const PATTERNS: usize = 2;

// The fields of a compiled rule.
const PATH: usize = 0;
pub const REQUIRE: usize = 1;
pub const EXCLUDE: usize = 2;
/// A `prefer` that is a table.
pub const PREFER: usize = 3;
const NODES_PER_TENANT: usize = 4;
const TOGETHER: usize = 5;
const STRATEGY: usize = 6;
/// Set by `require = {}`.
pub const LIFTS_REQUIRE: usize = 7;
/// The list of a pattern's segments. Empty for a prefix.
const SEGMENTS: usize = 8;
/// A `prefer` that is a list.
const CHOICES: usize = 9;
const SHARE: usize = 10;

pub fn compile(section: Option<Value>, placeholders: &mut Placeholders) -> Result<Vec<u8>> {
    let (mut paths, mut rules) = (Paths::default(), Vec::new());
    for rule in document::rules(section, MAX_RULES)? {
        let [prefix, pattern, require, exclude, share, prefer, nodes, together, last_step @ ..] =
            rule.fields(KEYS)?;
        let [choose, max_appends, max_streams, follow_writers] = last_step;
        let (path, segments) = match (prefix, pattern) {
            (Some(prefix), None) => {
                placeholders.check(prefix, "use `pattern` with * to match any segment");
                (paths.add_prefix(prefix, rules.len())?, Vec::new())
            }
            (None, Some(pattern)) => {
                placeholders.check(pattern, "use * to match any segment");
                let path = paths.add_pattern(pattern, rules.len())?;
                let segments = pattern::encode(&path);
                (path, segments)
            }
            (Some(_), Some(pattern)) => return Err(pattern.must("not be used with `prefix`")),
            (None, None) => {
                return Err(
                    rule.error("missing key `prefix` or `pattern`; the prefix \"/\" matches all streams")
                );
            }
        };
        let nodes = nodes.map_or(Ok(0), |nodes| {
            nodes.number().filter(|count| *count > 0).ok_or_else(|| nodes.must("be a number from 1 to 65535"))
        })?;
        let required = selector::compile(require)?;
        let lifts_require = require.is_some() && List(&required).len() == 0;
        let compiled = list::encode(&[
            path,
            required,
            selector::compile(exclude)?,
            selector::compile(prefer.filter(|it| !it.is_list()))?,
            encode_number(nodes.into()),
            compile_flag(together)?,
            strategy::compile(strategy::Keys { choose, follow_writers, max_appends, max_streams })?,
            vec![lifts_require.into()],
            segments,
            fallback::compile(prefer.filter(|it| it.is_list()))?,
            share::compile(share)?,
        ]);
        if let Some(share) = share {
            check_share_size(share, Rule(List(&compiled)))?;
        }
        rules.push(compiled);
    }
    // In sorted order, a longer prefix overwrites the shorter ones that contain it.
    let prefixes = ranges::encode(&paths.prefixes, &|value, rule| *value = encode_number(rule));
    let patterns: Vec<_> = paths.patterns.iter().map(|(_, rule)| encode_number(*rule)).collect();
    Ok(list::encode(&[prefixes, list::encode(&rules), list::encode(&patterns)]))
}

/// The sorted paths of the rules so far, with their rule numbers.
#[derive(Default)]
struct Paths {
    prefixes: Vec<(ranges::Range, usize)>,
    patterns: Vec<(Vec<u8>, usize)>,
}

impl Paths {
    fn add_prefix(&mut self, value: Value, rule: usize) -> Result<Vec<u8>> {
        let range = prefix::parse(value)?;
        let Err(position) = self.prefixes.binary_search_by(|(other, _)| other.start.cmp(&range.start)) else {
            return Err(value.error("an earlier rule has the same prefix"));
        };
        let path = range.start.clone();
        self.prefixes.insert(position, (range, rule));
        Ok(path)
    }

    fn add_pattern(&mut self, value: Value, rule: usize) -> Result<Vec<u8>> {
        let path = pattern::parse(value)?;
        if self.patterns.iter().any(|(other, _)| *other == path) {
            return Err(value.error("an earlier rule has the same pattern"));
        }
        pattern::check_count(value, self.patterns.len(), MAX_PATTERNS)?;
        let rank = pattern::rank(&path);
        let position = self.patterns.partition_point(|(other, _)| pattern::rank(other) >= rank);
        self.patterns.insert(position, (path.clone(), rule));
        Ok(path)
    }
}

/// `share` counts towards the limit of `prefer`, because a placement lacks the fuel for a fourth full selector.
fn check_share_size(share: Value, rule: Rule) -> Result<()> {
    let mut selectors = vec![rule.selector(PREFER)];
    selectors.extend(rule.choices().iter().map(List));
    selectors.extend(rule.share().map(|share| share.labels));
    let terms = selectors.into_iter().flat_map(List::iter);
    selector::check_size(share, terms).map_err(|error| error + ", counting those of `prefer`")
}

fn compile_flag(value: Option<Value>) -> Result<Vec<u8>> {
    Ok(vec![value.map_or(Ok(false), Value::boolean)?.into()])
}

/// A compiled rule.
#[derive(Clone, Copy)]
pub struct Rule<'a>(List<'a>);

/// Rules are equal if they are the same entry of a table.
impl PartialEq for Rule<'_> {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.0.0, other.0.0)
    }
}

impl<'a> Rule<'a> {
    pub fn all(table: &'a [u8]) -> impl Iterator<Item = Self> {
        List(List(table).get(RULES)).iter().map(|rule| Self(List(rule)))
    }

    fn at(table: &'a [u8], index: &[u8]) -> Self {
        Self(List(List(List(table).get(RULES)).get(number(index))))
    }

    /// Returns the rule for a name, whose normalized start is `path`.
    pub fn find(table: &'a [u8], name: &str, path: &[u8]) -> Option<Self> {
        match (Self::find_prefix(table, path), Self::find_pattern(table, name)) {
            (Some(a), Some(b)) => Some(if pattern::rank(a.path()) > pattern::rank(b.path()) { a } else { b }),
            (a, b) => a.or(b),
        }
    }

    /// Returns the rule with the longest literal prefix of a normalized path.
    pub fn find_prefix(table: &'a [u8], path: &[u8]) -> Option<Self> {
        match ranges::get(List(table).get(PREFIXES), path) {
            [] => None,
            index => Some(Self::at(table, index)),
        }
    }

    fn find_pattern(table: &'a [u8], name: &str) -> Option<Self> {
        let patterns = List(List(table).get(PATTERNS));
        if patterns.len() == 0 {
            return None;
        }
        let name = pattern::split_name(name);
        let mut rules = patterns.iter().map(|index| Self::at(table, index));
        rules.find(|rule| pattern::matches_name(List(rule.0.get(SEGMENTS)), &name))
    }

    /// The normalized prefix or pattern.
    pub fn path(self) -> &'a [u8] {
        self.0.get(PATH)
    }

    pub fn is_pattern(self) -> bool {
        !self.0.get(SEGMENTS).is_empty()
    }

    pub fn has(self, flag: usize) -> bool {
        self.0.get(flag) == [1]
    }

    pub fn selector(self, field: usize) -> List<'a> {
        List(self.0.get(field))
    }

    pub fn choices(self) -> List<'a> {
        List(self.0.get(CHOICES))
    }

    pub fn share(self) -> Option<Share<'a>> {
        Share::decode(self.0.get(SHARE))
    }

    fn strategy(self) -> Strategy<'a> {
        Strategy(self.0.get(STRATEGY))
    }

    fn nodes_per_tenant(self) -> usize {
        number(self.0.get(NODES_PER_TENANT))
    }

    pub fn permits(self, node: &Candidate) -> bool {
        let require = self.selector(REQUIRE);
        selector::score(require, node) == require.len() && selector::score(self.selector(EXCLUDE), node) == 0
    }

    fn has_constraints(self) -> bool {
        self.selector(REQUIRE).len() + self.selector(EXCLUDE).len() > 0
    }

    pub fn name(self) -> String {
        format!("rule \"{}\"", String::from_utf8_lossy(self.path()))
    }

    /// Names the rule and its constraints.
    pub fn describe(self) -> String {
        let mut text = self.name();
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

    /// The segment of a matching path after the prefix, or at a pattern's first `*`.
    fn tenant(self, path: &[u8]) -> &[u8] {
        let star = if self.is_pattern() { self.path().iter().position(|byte| *byte == b'*') } else { None };
        let rest = split_after(path, star.unwrap_or(self.path().len())).1;
        rest.split(|byte| *byte == b'/').next().unwrap_or_default()
    }
}

/// Splits a path where the segment after its first `matched` bytes begins.
fn split_after(path: &[u8], matched: usize) -> (&[u8], &[u8]) {
    path.split_at(matched + path[matched..].iter().take_while(|byte| **byte == b'/').count())
}

/// The offset in `name` of the first slash after its normalized start `before`, or else its length.
fn next_slash(name: &str, before: &[u8]) -> usize {
    // Normalizing changes offsets, but not the number of slashes.
    let slashes = before.iter().filter(|byte| **byte == b'/').count();
    name.match_indices('/').nth(slashes).map_or(name.len(), |(end, _)| end)
}

pub fn inputs(table: &[u8]) -> Inputs {
    let traffic = Rule::all(table).any(|rule| rule.strategy().uses_traffic());
    let groups = Rule::all(table).any(|rule| rule.has(TOGETHER));
    Inputs::new(traffic, groups)
}

pub fn group<'a>(table: &[u8], name: &'a str) -> Option<&'a str> {
    let path = prefix::normalize(name, MAX_PATH);
    group_under(Rule::find(table, name, &path)?, name, &path)
}

/// The group of a name that `rule` matches, and whose normalized start is `path`.
fn group_under<'a>(rule: Rule, name: &'a str, path: &[u8]) -> Option<&'a str> {
    if !rule.has(TOGETHER) {
        return None;
    }
    let mut path = Cow::Borrowed(path);
    let (mut start, mut matched) = (0, rule.path().len());
    if rule.is_pattern() {
        // From its last slash, a pattern is a literal prefix of the rest of the name.
        let slash = rule.path().iter().rposition(|byte| *byte == b'/')?;
        (start, matched) = (next_slash(name, &rule.path()[..slash]), matched - slash);
        path = prefix::normalize(&name[start..], MAX_PREFIX);
    }
    let (before, rest) = split_after(&path, matched);
    (!rest.is_empty()).then(|| &name[..start + next_slash(&name[start..], before)])
}

pub fn decide(table: &[u8], subject: &Subject, candidates: &[Candidate], context: &Context) -> Verdict {
    let path = prefix::normalize(&subject.name, MAX_PATH);
    let mut nodes: Vec<_> = candidates.iter().collect();
    let Some(rule) = Rule::find(table, &subject.name, &path) else {
        return verdict(Strategy::default().choose(subject, &nodes, context), "no rule matches".into());
    };
    let mut reason = rule.describe();

    if rule.has_constraints() {
        nodes.retain(|node| rule.permits(node));
        if nodes.is_empty() {
            return refuse(subject, candidates, &reason);
        }
    }

    if let Some(share) = rule.share() {
        if share.contains(&share_key(rule, &subject.name, &path)) {
            reason += &format!(", in the {}", share.describe());
            if !selector::narrow(&mut nodes, share.labels) {
                reason += " (none available)";
            }
        } else {
            reason += &format!(", needs a node outside the {}", share.describe());
            nodes.retain(|node| !share.reserves(node));
            if nodes.is_empty() {
                return refuse(subject, candidates, &reason);
            }
        }
    }

    let prefer = rule.selector(PREFER);
    if prefer.len() > 0 {
        let best = keep_preferred(&mut nodes, prefer);
        reason += &format!(", prefers {} ({best} of {} met)", selector::describe(prefer), prefer.len());
    }

    let choices = rule.choices();
    if choices.len() > 0 {
        let outcome = match fallback::keep_first(&mut nodes, choices) {
            Some(index) => format!("choice {}", index + 1),
            None => "none available".to_owned(),
        };
        reason += &format!(", prefers {} ({outcome})", fallback::describe(choices));
    }

    let count = rule.nodes_per_tenant();
    if count > 0 {
        let tenant = String::from_utf8_lossy(rule.tenant(&path));
        keep_shard(&mut nodes, hash(&tenant), count);
        reason += &format!(", nodes of tenant \"{tenant}\"");
    }

    verdict(rule.strategy().choose(subject, &nodes, context), reason)
}

fn verdict(chosen: Option<(NodeId, String)>, reason: String) -> Verdict {
    match chosen {
        Some((node, why)) => Verdict::node(node, format!("{reason}: {why}")),
        None => Verdict::no_preference(reason),
    }
}

fn refuse(subject: &Subject, candidates: &[Candidate], reason: &str) -> Verdict {
    Verdict::refuse(match (subject.trigger, candidates) {
        (Trigger::Check, [node]) => format!("{reason}: node {} does not match", node.id),
        _ => format!("{reason}: no such node is available"),
    })
}

/// A share takes whole tenants or groups, because splitting them would break `nodes-per-tenant` or `together`.
fn share_key<'a>(rule: Rule, name: &'a str, path: &'a [u8]) -> Cow<'a, str> {
    if rule.nodes_per_tenant() > 0 {
        return String::from_utf8_lossy(rule.tenant(path));
    }
    group_under(rule, name, path).unwrap_or(name).into()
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
