//! `[[place]]` rules.

use crate::document::{self, Result, Value};
use crate::list::{self, List, encode_number, number};
use crate::prefix::{self, MAX_PREFIX};
use crate::share::{self, Share};
use crate::strategy::{self, Strategy};
use crate::warnings::Placeholders;
use crate::when::{self, Unmet};
use crate::{fallback, pattern, ranges, same, selector};
use headwater_policy_sdk::v3::draw::{Lot, hash};
use headwater_policy_sdk::v3::{Candidate, Context, Inputs, NodeId, StreamLabels, Subject, Trigger, Verdict};
use std::borrow::Cow;
use std::collections::BinaryHeap;

const KEYS: [&str; 14] = [
    "prefix",
    "pattern",
    "when",
    "same",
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
/// A map from paths to the number of the first rule with a `prefix` to try.
const PREFIXES: usize = 0;
const RULES: usize = 1;
/// The numbers of rules with a `pattern`, by descending rank.
const PATTERNS: usize = 2;
/// For each rule with a `prefix`, the number of the one to try after it, if there is one.
const NEXT: usize = 3;
const CONDITIONS: usize = 4;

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
pub const WHEN: usize = 11;
/// A list of keys.
pub const SAME: usize = 12;

pub fn compile(section: Option<Value>, placeholders: &mut Placeholders) -> Result<Vec<u8>> {
    let (mut paths, mut rules) = (Paths::default(), Vec::new());
    let mut conditions = when::Index::default();
    for rule in document::rules(section, MAX_RULES)? {
        let [prefix, pattern, when, same, require, exclude, share, prefer, nodes, together, last_step @ ..] =
            rule.fields(KEYS)?;
        let [choose, max_appends, max_streams, follow_writers] = last_step;
        let entry = Entry { rule: rules.len(), has_when: when.is_some() };
        let (path, segments) = match (prefix, pattern) {
            (Some(prefix), None) => {
                placeholders.check(prefix, "use `pattern` with * to match any segment");
                (paths.add_prefix(prefix, entry)?, Vec::new())
            }
            (None, Some(pattern)) => {
                placeholders.check(pattern, "use * to match any segment");
                let path = paths.add_pattern(pattern, entry)?;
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
            compile_together(together, entry)?,
            strategy::compile(strategy::Keys { choose, follow_writers, max_appends, max_streams })?,
            vec![lifts_require.into()],
            segments,
            fallback::compile(prefer.filter(|it| it.is_list()))?,
            share::compile(share)?,
            conditions.add(when, entry.rule)?,
            same::compile(same)?,
        ]);
        if let Some(share) = share {
            check_share_size(share, List(&compiled))?;
        }
        rules.push(compiled);
    }

    let (prefixes, next) = paths.encode_prefixes(rules.len());
    let patterns: Vec<_> = paths.patterns.iter().map(|(_, entry)| encode_number(entry.rule)).collect();
    Ok(list::encode(&[prefixes, list::encode(&rules), list::encode(&patterns), next, conditions.encode()]))
}

/// The sorted paths of the rules so far. The rules of one path are in the order of the file.
#[derive(Default)]
struct Paths {
    prefixes: Vec<(ranges::Range, Entry)>,
    patterns: Vec<(Vec<u8>, Entry)>,
}

#[derive(Clone, Copy)]
struct Entry {
    rule: usize,
    has_when: bool,
}

impl Paths {
    fn add_prefix(&mut self, value: Value, entry: Entry) -> Result<Vec<u8>> {
        let range = prefix::parse(value)?;
        let position = self.prefixes.partition_point(|(other, _)| other.start <= range.start);
        if let Some((other, earlier)) = self.prefixes[..position].last()
            && *other == range
            && !earlier.has_when
        {
            return Err(repeated_path(value, entry));
        }

        let path = range.start.clone();
        self.prefixes.insert(position, (range, entry));
        Ok(path)
    }

    fn add_pattern(&mut self, value: Value, entry: Entry) -> Result<Vec<u8>> {
        let path = pattern::parse(value)?;
        if self.patterns.iter().any(|(other, earlier)| *other == path && !earlier.has_when) {
            return Err(repeated_path(value, entry));
        }

        pattern::check_count(value, self.patterns.len(), MAX_PATTERNS)?;
        let rank = pattern::rank(&path);
        let position = self.patterns.partition_point(|(other, _)| pattern::rank(other) >= rank);
        self.patterns.insert(position, (path.clone(), entry));
        Ok(path)
    }

    /// The fields `PREFIXES` and `NEXT` of a table with this many rules.
    fn encode_prefixes(&self, rules: usize) -> (Vec<u8>, Vec<u8>) {
        let mut first_rules: Vec<(ranges::Range, usize)> = Vec::new();
        let mut next = vec![Vec::new(); rules];
        // The prefixes that contain the current one, each with its first rule.
        let mut enclosing: Vec<(&ranges::Range, usize)> = Vec::new();

        for siblings in self.prefixes.chunk_by(|(a, _), (b, _)| a == b) {
            let (range, first) = &siblings[0];
            while enclosing.last().is_some_and(|(outer, _)| !outer.contains(&range.start)) {
                enclosing.pop();
            }

            let mut following = enclosing.last().map(|(_, rule)| *rule);
            for (_, entry) in siblings.iter().rev() {
                next[entry.rule] = following.map(encode_number).unwrap_or_default();
                following = Some(entry.rule);
            }
            enclosing.push((range, first.rule));
            first_rules.push((range.clone(), first.rule));
        }

        // In sorted order, a longer prefix overwrites the shorter ones that contain it.
        (ranges::encode(&first_rules, &|value, rule| *value = encode_number(rule)), list::encode(&next))
    }
}

fn repeated_path(path: Value, entry: Entry) -> String {
    let remedy = if entry.has_when { " and no `when`, so this one never applies; move it up" } else { "" };
    path.error(&format!("an earlier rule has the same {}{remedy}", path.key))
}

/// `share` counts towards the limit of `prefer`, because a placement lacks the fuel for a fourth full selector.
fn check_share_size(share: Value, rule: List) -> Result<()> {
    let mut selectors = vec![List(rule.get(PREFER))];
    selectors.extend(List(rule.get(CHOICES)).iter().map(List));
    selectors.extend(Share::decode(rule.get(SHARE)).map(|share| share.labels));
    let terms = selectors.into_iter().flat_map(List::iter);
    selector::check_size(share, terms).map_err(|error| error + ", counting those of `prefer`")
}

fn compile_together(together: Option<Value>, entry: Entry) -> Result<Vec<u8>> {
    let Some(together) = together else { return Ok(vec![0]) };
    if entry.has_when {
        return Err(together.must(
            "not be used with `when`, because groups cannot depend on labels; set it in a rule without `when`, \
             whose groups also hold under this one",
        ));
    }
    Ok(vec![together.boolean()?.into()])
}

/// A compiled rule.
#[derive(Clone, Copy)]
pub struct Rule<'a> {
    pub table: &'a [u8],
    /// Its position in the file.
    pub index: usize,
    fields: List<'a>,
}

impl PartialEq for Rule<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index
    }
}

impl<'a> Rule<'a> {
    pub fn all(table: &'a [u8]) -> impl Iterator<Item = Self> {
        (0..List(List(table).get(RULES)).len()).map(move |index| Self::at(table, index))
    }

    fn at(table: &'a [u8], index: usize) -> Self {
        Self { table, index, fields: List(List(List(table).get(RULES)).get(index)) }
    }

    /// The rule with an encoded number, unless that is empty.
    fn numbered(table: &'a [u8], index: &[u8]) -> Option<Self> {
        if index.is_empty() { None } else { Some(Self::at(table, number(index))) }
    }

    /// Returns the rule for a stream with these labels. `path` is the normalized start of its name.
    pub fn find(table: &'a [u8], name: &str, path: &[u8], labels: &StreamLabels) -> Option<Self> {
        let unmet = Unmet::by(labels, List(table).get(CONDITIONS));
        match (Self::find_prefix(table, path, &unmet), Self::find_pattern(table, name, &unmet)) {
            (Some(a), Some(b)) => Some(if pattern::rank(a.path()) > pattern::rank(b.path()) { a } else { b }),
            (a, b) => a.or(b),
        }
    }

    fn find_prefix(table: &'a [u8], path: &[u8], unmet: &Unmet) -> Option<Self> {
        let mut rule = Self::numbered(table, ranges::get(List(table).get(PREFIXES), path))?;
        while unmet.contains(rule.index) {
            rule = rule.next()?;
        }
        Some(rule)
    }

    fn find_pattern(table: &'a [u8], name: &str, unmet: &Unmet) -> Option<Self> {
        let patterns = List(List(table).get(PATTERNS));
        if patterns.len() == 0 {
            return None;
        }
        let name = pattern::split_name(name);
        let mut rules = patterns.iter().map(|index| Self::at(table, number(index)));
        rules
            .find(|rule| !unmet.contains(rule.index) && pattern::matches_name(rule.selector(SEGMENTS), &name))
    }

    /// The next rule with its prefix, or else the first one with the next shorter prefix.
    pub fn next(self) -> Option<Self> {
        Self::numbered(self.table, List(List(self.table).get(NEXT)).get(self.index))
    }

    /// The normalized prefix or pattern.
    pub fn path(self) -> &'a [u8] {
        self.fields.get(PATH)
    }

    pub fn is_pattern(self) -> bool {
        !self.fields.get(SEGMENTS).is_empty()
    }

    pub fn has(self, flag: usize) -> bool {
        self.fields.get(flag) == [1]
    }

    pub fn selector(self, field: usize) -> List<'a> {
        List(self.fields.get(field))
    }

    pub fn choices(self) -> List<'a> {
        List(self.fields.get(CHOICES))
    }

    pub fn share(self) -> Option<Share<'a>> {
        Share::decode(self.fields.get(SHARE))
    }

    fn strategy(self) -> Strategy<'a> {
        Strategy(self.fields.get(STRATEGY))
    }

    fn nodes_per_tenant(self) -> usize {
        number(self.fields.get(NODES_PER_TENANT))
    }

    pub fn permits(self, node: &Candidate) -> bool {
        let require = self.selector(REQUIRE);
        selector::score(require, node) == require.len() && selector::score(self.selector(EXCLUDE), node) == 0
    }

    fn has_constraints(self) -> bool {
        self.selector(REQUIRE).len() + self.selector(EXCLUDE).len() > 0
    }

    pub fn name(self) -> String {
        let mut name = format!("rule \"{}\"", String::from_utf8_lossy(self.path()));
        if self.selector(WHEN).len() > 0 {
            name += " for ";
            name += &selector::describe(self.selector(WHEN));
        }
        name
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

pub fn label_keys(table: &[u8]) -> Vec<String> {
    let mut keys = when::keys(List(table).get(CONDITIONS));
    for same in Rule::all(table).map(|rule| rule.selector(SAME)) {
        for key in (0..same.len()).map(|index| same.text(index)) {
            if !keys.iter().any(|known| known == key) {
                keys.push(key.to_owned());
            }
        }
    }
    keys
}

/// The position in the file of the rule for a stream.
pub fn rule_index(table: &[u8], name: &str, labels: &StreamLabels) -> Option<usize> {
    Some(Rule::find(table, name, &prefix::normalize(name, MAX_PATH), labels)?.index)
}

/// Groups do not depend on labels, so they are those of the rules without `when`.
pub fn group<'a>(table: &[u8], name: &'a str) -> Option<&'a str> {
    let path = prefix::normalize(name, MAX_PATH);
    group_under(Rule::find(table, name, &path, &StreamLabels::default())?, name, &path)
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

pub fn decide(
    table: &[u8],
    subject: &Subject,
    labels: &StreamLabels,
    candidates: &[Candidate],
    context: &Context,
) -> Verdict {
    let path = prefix::normalize(&subject.name, MAX_PATH);
    let mut nodes: Vec<_> = candidates.iter().collect();
    let Some(rule) = Rule::find(table, &subject.name, &path, labels) else {
        return verdict(Strategy::default().choose(subject, &nodes, context), "no rule matches".into());
    };
    let mut reason = rule.describe();

    if rule.selector(SAME).len() > 0 {
        let same = match same::selector(rule.selector(SAME), labels) {
            Ok(same) => same,
            Err(key) => {
                return Verdict::refuse(format!(
                    "{} needs the label {key}, which the stream lacks",
                    rule.name()
                ));
            }
        };
        reason += if rule.has_constraints() { ", and needs the stream's " } else { " needs the stream's " };
        reason += &selector::describe(List(&same));
        nodes.retain(|node| selector::matches(List(&same), node));
        if nodes.is_empty() {
            return refuse(subject, candidates, &reason);
        }
    }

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
    let has_when = rule.selector(WHEN).len() > 0;
    let group = if has_when { group(rule.table, name) } else { group_under(rule, name, path) };
    group.unwrap_or(name).into()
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
