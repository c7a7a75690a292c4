//! Checks placements, transfers and opens against the rules that were in force at their log index.
//!
//! It reads the rules itself and never calls the policy.

use anyhow::{Result, ensure};
use headwater_node_metadata::decision::{Event, Trigger};
use headwater_node_metadata::{NodeId, Ownership, Stream, View};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The constraints from one log index on.
#[derive(Debug)]
struct Rules {
    /// The `kind` label that each prefix requires. `None` requires the stream's own.
    required: Vec<(String, Option<String>)>,
    /// The `kind` labels of prefixes, each with a trailing slash.
    labelled: Vec<(String, String)>,
    kinds: BTreeMap<NodeId, String>,
    together: bool,
}

impl Rules {
    fn of(view: &View) -> Rules {
        let config: toml::Table = toml::from_str(view.policy_settings().config.text()).unwrap();
        let text = |value: &toml::Value| value.as_str().unwrap().to_owned();
        let rules = config.get("place").into_iter().flat_map(|rules| rules.as_array().unwrap());
        let kind = |rule: &toml::Value| rule.get("require").map(|required| text(&required["kind"]));
        let labelled = view.labelled_prefixes("", None);
        Rules {
            required: rules.map(|rule| (text(&rule["prefix"]), kind(rule))).collect(),
            labelled: labelled
                .filter_map(|(prefix, labels)| Some((format!("{prefix}/"), labels.get("kind")?.to_owned())))
                .collect(),
            kinds: view.nodes().map(|node| (node.id, node.labels["kind"].clone())).collect(),
            together: view.policy_settings().config.text().contains("together = true"),
        }
    }

    fn permit(&self, stream: &str, node: NodeId) -> bool {
        let mut rules = self.required.iter().filter(|(prefix, _)| stream.starts_with(prefix));
        rules.all(|(_, kind)| kind.as_ref().or(self.kind_of(stream)) == Some(&self.kinds[&node]))
    }

    fn kind_of(&self, stream: &str) -> Option<&String> {
        let path = format!("{stream}/");
        let covering = self.labelled.iter().filter(|(prefix, _)| path.starts_with(prefix));
        covering.max_by_key(|(prefix, _)| prefix.len()).map(|(_, kind)| kind)
    }
}

/// A stream was given to a node at some index in `first..=last`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Grant {
    first: u64,
    last: u64,
    stream: Arc<str>,
    node: NodeId,
}

#[derive(Default)]
pub struct Oracle {
    rules: BTreeMap<u64, Rules>,
    grants: BTreeSet<Grant>,
    refusals: BTreeSet<u64>,
    /// The placements that had a group to join, by index and stream, and whether they did.
    joins: BTreeMap<(u64, Arc<str>), bool>,
}

impl Oracle {
    /// Records what happened between two views of one node.
    pub fn observe(&mut self, before: &View, after: &View) {
        self.rules.entry(after.evacuation_index()).or_insert_with(|| Rules::of(after));
        self.observe_groups(before, after);
        for stream in after.streams_by_name(None, "") {
            let grant = |first, last, node| Grant { first, last, stream: stream.name.clone(), node };
            for event in after.history(stream.id).iter().filter(|event| event.index > before.index()) {
                match event.decision.node {
                    Some(_) if may_be_unchecked(before, after, event) => continue,
                    Some(node) => self.grants.insert(grant(event.index, event.index, node)),
                    None => self.refusals.insert(event.index),
                };
            }
            if let Ownership::Opened(session) = stream.ownership
                && before.stream(stream.id).is_none_or(|old| old.epoch != stream.epoch)
            {
                self.grants.insert(grant(before.index() + 1, after.index(), session.node));
            }
        }
    }

    /// Checks the placements of a single entry. A proposer that decides may not have seen `before`.
    fn observe_groups(&mut self, before: &View, after: &View) {
        let (index, rules) = (after.index(), &self.rules[&after.evacuation_index()]);
        if index != before.index() + 1
            || index == after.evacuation_index()
            || !rules.together
            || before.proposer_decides()
        {
            return;
        }
        let is_placement = |event: &&Event| {
            matches!(event.trigger, Trigger::FirstUse | Trigger::Failover | Trigger::Revival)
                && event.activation == after.active_policy().index
        };
        let is_candidate =
            |node| [before, after].iter().all(|view| view.choices().iter().any(|it| it.id == node));
        for (id, event) in after.decided_after(before.index()).filter(|(_, event)| is_placement(event)) {
            let Some(stream) = after.stream(id) else { continue };
            let attracts = |other: &Stream| {
                let placed =
                    after.history(other.id).last().filter(is_placement).filter(|it| it.index < index);
                placed.and_then(|it| it.decision.node).is_some_and(|node| {
                    other.destination() == Some(node)
                        && is_candidate(node)
                        && rules.permit(&stream.name, node)
                })
            };
            if peers(after, stream).any(attracts) {
                let mut all = peers(before, stream).chain(peers(after, stream));
                let joined =
                    event.decision.node.is_some() && all.any(|it| it.destination() == event.decision.node);
                self.joins.insert((index, stream.name.clone()), joined);
            }
        }
    }

    pub fn verify(&self) -> Result<()> {
        let stray = self.joins.iter().find(|(_, joined)| !**joined);
        ensure!(stray.is_none(), "a stream did not join its group: {stray:?}");
        ensure!(!self.grants.is_empty(), "no stream was placed");
        for grant in &self.grants {
            // An entry may hold both a decision and, after it, a change.
            let earlier = self.rules.range(..grant.first).next_back();
            let rules: Vec<_> =
                earlier.into_iter().chain(self.rules.range(grant.first..=grant.last)).collect();
            ensure!(
                rules.iter().any(|(_, it)| it.permit(&grant.stream, grant.node)),
                "{grant:?} violates {rules:?}"
            );
        }
        println!(
            "{} grants, {} refusals, {} rule sets, {} joins",
            self.grants.len(),
            self.refusals.len(),
            self.rules.len(),
            self.joins.len()
        );
        Ok(())
    }
}

/// While proposers decide, apply sends a stream to a new home of its group without asking the policy. Labels can forbid
/// that node to one stream of the group, which then must not be opened there.
fn may_be_unchecked(before: &View, after: &View, event: &Event) -> bool {
    let proposer_decides = before.proposer_decides() || after.proposer_decides();
    proposer_decides
        && after.labelled_prefix_count() > 0
        && event.decision.reason.starts_with("with its group")
}

/// A stream that is open on a node that the rules forbid.
pub fn misplaced(view: &View) -> Option<Arc<str>> {
    let rules = Rules::of(view);
    let is_misplaced = |stream: &Stream| match stream.ownership {
        Ownership::Opened(session) => !rules.permit(&stream.name, session.node),
        _ => false,
    };
    view.streams_by_name(None, "").find(|stream| is_misplaced(stream)).map(|stream| stream.name.clone())
}

/// The other streams whose names have the same first two segments.
fn peers<'a>(view: &'a View, stream: &'a Stream) -> impl Iterator<Item = &'a Stream> {
    let in_group = move |other: &&Stream| other.name.split('/').take(3).eq(stream.name.split('/').take(3));
    view.streams_by_name(None, "").map(|it| &**it).filter(in_group).filter(move |it| it.id != stream.id)
}

/// A stream whose group is on more than one node.
pub fn split_group(view: &View) -> Option<Arc<str>> {
    let is_apart = |a: &Stream, b: &Stream| a.destination().zip(b.destination()).is_some_and(|(a, b)| a != b);
    let mut streams = view.streams_by_name(None, "");
    streams.find(|stream| peers(view, stream).any(|other| is_apart(stream, other))).map(|it| it.name.clone())
}
