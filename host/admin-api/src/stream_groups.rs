//! Sums up the sampled streams that a change affects in the same way, within a rehearsal's step and across steps.

use crate::rehearsal::RegressionKind;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

const MAX_LINES: usize = 20;
const MAX_NAMES: usize = 3;
/// More groups than this share a line if they differ only in their streams.
const MAX_SIMILAR: usize = 3;

/// Streams with the same first segment, which a change affects in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StreamGroup {
    /// What would happen.
    pub kind: RegressionKind,
    /// The words before the streams, such as `permits node 3 for`.
    pub effect: String,
    /// The words after the streams, such as `, which is forbidden now`.
    pub remark: String,
    /// The policy's reason for one of them.
    pub reason: String,
    /// Their number.
    pub count: u64,
    /// The directory that they share, or the name of the only one.
    pub prefix: String,
    /// The first three names.
    pub names: BTreeSet<String>,
}

impl StreamGroup {
    /// A group of one stream.
    pub fn new(
        kind: RegressionKind,
        effect: String,
        name: &str,
        remark: String,
        reason: String,
    ) -> StreamGroup {
        let names = BTreeSet::from([name.to_owned()]);
        StreamGroup { kind, effect, remark, reason, count: 1, prefix: name.to_owned(), names }
    }

    fn merge(&mut self, other: &StreamGroup) {
        // A sample can have a stream twice.
        if other.count == 1 && self.names.contains(&other.prefix) {
            return;
        }

        self.count += other.count;
        self.prefix = shared_directory(&self.prefix, &other.prefix);
        self.names = self.names.union(&other.names).take(MAX_NAMES).cloned().collect();
    }

    /// Such as ``rejects deletes of 19 streams below `/audit/` (`/audit/1`, ...), which work now: 403 kept``.
    fn line(&self) -> String {
        let StreamGroup { effect, remark, reason, count, prefix, names, .. } = self;
        let mut listed = Vec::from_iter(names.iter().map(|name| format!("`{name}`")));
        if *count > listed.len() as u64 {
            listed.push("...".to_owned());
        }

        let listed = listed.join(", ");
        let streams =
            if *count == 1 { listed } else { format!("{count} streams below `{prefix}` ({listed})") };
        format!("{effect} {streams}{remark}: {reason}")
    }
}

/// Adds a group to the one with the same effect and first segment, if there is one.
pub fn add(groups: &mut Vec<StreamGroup>, group: StreamGroup) {
    match groups.binary_search_by(|other| key(other).cmp(&key(&group))) {
        Ok(position) => groups[position].merge(&group),
        Err(position) => groups.insert(position, group),
    }
}

fn key(group: &StreamGroup) -> (&str, &str, &str, &str) {
    (group.kind.as_str(), first_segment(&group.prefix), &group.effect, &group.remark)
}

/// The lines for the groups that lift a rule.
pub fn lifted(groups: &[StreamGroup]) -> Vec<String> {
    lines(groups.iter().filter(|group| group.kind.is_lift()))
}

/// The lines for the other groups.
pub fn warnings(groups: &[StreamGroup]) -> Vec<String> {
    let lines = lines(groups.iter().filter(|group| !group.kind.is_lift()));
    lines.iter().map(|line| format!("the policy {line}")).collect()
}

fn lines<'a>(groups: impl Iterator<Item = &'a StreamGroup>) -> Vec<String> {
    let mut similar = BTreeMap::<_, Vec<StreamGroup>>::new();
    for group in groups {
        similar
            .entry((group.kind.as_str(), &group.effect, &group.remark, &group.reason))
            .or_default()
            .push(group.clone());
    }

    let mut shown = Vec::new();
    for mut groups in similar.into_values() {
        if groups.len() > MAX_SIMILAR {
            for other in groups.split_off(1) {
                groups[0].merge(&other);
            }
        }
        shown.extend(groups);
    }
    shown.sort_by(|a, b| key(a).cmp(&key(b)));

    let mut lines = Vec::from_iter(shown.iter().take(MAX_LINES).map(StreamGroup::line));
    let omitted: u64 = shown.iter().skip(MAX_LINES).map(|group| group.count).sum();
    if omitted > 0 {
        lines.push(format!("changes the rules for {omitted} more of the sampled streams"));
    }
    lines
}

/// Such as `/billing/` of `/billing/a`.
pub fn first_segment(name: &str) -> &str {
    name.match_indices('/').nth(1).map_or(name, |(slash, _)| &name[..=slash])
}

/// The leading segments that both names have.
pub fn shared_directory(first: &str, second: &str) -> String {
    let pairs = first.split_inclusive('/').zip(second.split_inclusive('/'));
    pairs.take_while(|(mine, theirs)| mine == theirs).map(|(segment, _)| segment).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rehearsal::Rehearsal;
    use serde_json::json;

    /// A step in which the policy newly permits node 3 for these streams.
    fn step(names: &[String]) -> Rehearsal {
        let mut groups = Vec::new();
        for name in names {
            let effect = "permits node 3 for".to_owned();
            add(
                &mut groups,
                StreamGroup::new(RegressionKind::Permitted, effect, name, String::new(), "eu".into()),
            );
        }

        let step = json!({
            "digest": "", "passed": true, "summary": "", "active": "", "streams": 0, "requests": 0,
            "regressions": [], "causes": [], "warnings": ["no node has zone=b"], "gaps": [],
            "lifted": lifted(&groups), "stream_groups": groups,
        });
        serde_json::from_value(step).unwrap()
    }

    fn in_50_steps(name: fn(usize) -> String) -> Rehearsal {
        let names = Vec::from_iter((100..300).map(name));
        let steps = names.chunks(4).map(step);
        let include = |previous, mut next: Rehearsal| {
            next.include(previous);
            next
        };
        steps.reduce(include).unwrap()
    }

    #[test]
    fn the_steps_of_a_rehearsal_add_up_to_one_line() {
        let rehearsal = in_50_steps(|number| format!("/eu/{number}"));
        let line = "permits node 3 for 200 streams below `/eu/` (`/eu/100`, `/eu/101`, `/eu/102`, ...): eu";
        assert_eq!(rehearsal.lifted, [line]);
        assert_eq!(rehearsal.warnings, ["no node has zone=b"]);
    }

    #[test]
    fn many_tenants_with_one_reason_share_a_line() {
        let rehearsal = in_50_steps(|number| format!("/t{number}/a"));
        let line = "permits node 3 for 200 streams below `/` (`/t100/a`, `/t101/a`, `/t102/a`, ...): eu";
        assert_eq!(rehearsal.lifted, [line]);
    }

    #[test]
    fn a_few_prefixes_keep_their_own_lines() {
        let rehearsal = step(&["/audit/a".to_owned(), "/eu/a".to_owned()]);
        assert_eq!(rehearsal.lifted, ["permits node 3 for `/audit/a`: eu", "permits node 3 for `/eu/a`: eu"]);
    }
}
