//! Compares a file with a cluster, and describes the changes. Pure.

use super::cluster::Cluster;
use super::file::File;
use super::model::{Item, Settings};
use super::value::{Table, Value};
use crate::output::format::{escape, plural, short_digest};
use crate::policy::diff;
use crate::tenants::inheritance::{covering, parent};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use toml_writer::ToTomlValue;

const MAX_NAMED: usize = 20;
/// Precedes the key of a label among the fields of a node.
pub(super) const LABEL: &str = "labels.";

/// The values of an item, with a key for each label.
pub(super) type Fields = BTreeMap<String, Value>;

#[derive(Default)]
pub(super) struct Plan {
    pub changes: Vec<Change>,
    /// What only `--prune` would reset.
    pub kept: Vec<String>,
    /// What not even `--prune` would change.
    pub left_alone: Vec<String>,
}

/// `None` is an item that does not exist.
pub(super) struct Change {
    pub item: Item,
    pub from: Option<Fields>,
    pub to: Option<Fields>,
    /// The settings that a new quota or new defaults take from their prefix, because they replace inherited ones.
    pub lifts: Vec<String>,
}

impl Plan {
    pub(super) fn new(cluster: &Cluster, file: &File, prune: bool) -> Plan {
        let policy = file.policy.clone().map(Table::from);
        let mut plan = Plan::default();
        for item in BTreeSet::from_iter(cluster.settings.keys().chain(file.settings.keys())) {
            let from = cluster.settings.get(item).map(present_fields);
            let initial = cluster.initial.get(item).map(present_fields);
            let listed = if *item == Item::Policy { policy.as_ref() } else { file.settings.get(item) };

            let is_node = matches!(item, Item::Node(_));
            let can_reset = file.sections.contains(item.section()) && (initial.is_some() || !is_node);
            let to = match listed {
                Some(listed) => plan.merge(item, from.clone().unwrap_or_default(), listed, initial, prune),
                None if from == initial && !is_node => continue,
                None if from == initial || !can_reset => {
                    plan.left_alone.push(item.to_string());
                    continue;
                }
                None if prune => initial,
                None => {
                    plan.kept.push(item.to_string());
                    continue;
                }
            };

            if from != to {
                let lifts = match (&from, listed) {
                    (None, Some(listed)) => lifts(item, &fields(listed), [&cluster.settings, &file.settings]),
                    _ => Vec::new(),
                };
                plan.changes.push(Change { item: item.clone(), from, to, lifts });
            }
        }
        plan
    }

    fn merge(
        &mut self,
        item: &Item,
        mut merged: Fields,
        table: &Table,
        initial: Option<Fields>,
        prune: bool,
    ) -> Option<Fields> {
        let listed = fields(table);
        let mut initial = initial.unwrap_or_default();
        // A table of labels is complete, so it also overrides those of the node's flags.
        if table.iter().any(|(key, _)| key == "labels") {
            initial.retain(|key, _| !key.starts_with(LABEL));
        }

        for key in BTreeSet::from_iter(merged.keys().chain(initial.keys()).cloned()) {
            if listed.contains_key(&key) || merged.get(&key) == initial.get(&key) {
                continue;
            }
            if key == "slots" && !initial.contains_key(&key) {
                self.left_alone.push(format!("{key} of {item}"));
            } else if prune {
                let value = initial.remove(&key).unwrap_or(Value::None);
                merged.insert(key, value);
            } else {
                self.kept.push(format!("{key} of {item}"));
            }
        }

        merged.extend(listed);
        merged.retain(|_, value| *value != Value::None);
        if matches!(item, Item::Quota { .. }) && merged.is_empty() { None } else { Some(merged) }
    }

    pub(super) fn changes_policy(&self) -> bool {
        self.changes.iter().any(|change| change.item == Item::Policy)
    }

    pub(super) fn text(&self) -> String {
        let mut lines = Vec::from_iter(self.changes.iter().flat_map(Change::lines));
        if !self.kept.is_empty() {
            let count = plural(self.kept.len() as u64, "unlisted setting");
            lines.push(format!("keeping {count}, which --prune would reset: {}", name_some(&self.kept)));
        }
        if !self.left_alone.is_empty() {
            lines.push(format!("not in the file, and left alone: {}", name_some(&self.left_alone)));
        }

        lines.push(match self.changes.len() {
            0 => "the cluster matches the file".to_owned(),
            count => format!("plan: {}", plural(count as u64, "change")),
        });
        escape(&lines.join("\n"))
    }
}

pub(super) fn name_some(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMED) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

fn fields(table: &Table) -> Fields {
    let flat = table.iter().cloned().flat_map(|(key, value)| match value {
        Value::Table(labels) => {
            labels.into_iter().map(|(key, value)| (format!("{LABEL}{key}"), value)).collect()
        }
        value => vec![(key, value)],
    });
    flat.collect()
}

fn present_fields(table: &Table) -> Fields {
    fields(table).into_iter().filter(|(_, value)| *value != Value::None).collect()
}

/// Describes the fields that a new item omits, and that its prefix inherits in one of `sources`.
fn lifts(item: &Item, listed: &Fields, sources: [&Settings; 2]) -> Vec<String> {
    let ancestors = match item {
        Item::Defaults(prefix) => covering(prefix).map(|prefix| Item::Defaults(prefix.to_owned())).collect(),
        Item::Quota { prefix, each: false } => {
            Vec::from_iter(parent(prefix).map(|parent| Item::Quota { prefix: parent.to_owned(), each: true }))
        }
        _ => Vec::new(),
    };

    let mut lifts = BTreeMap::new();
    for settings in sources {
        let nearest =
            ancestors.iter().filter(|other| *other != item).find_map(|other| settings.get_key_value(other));
        let Some((ancestor, inherited)) = nearest else { continue };

        for (key, value) in present_fields(inherited) {
            if listed.get(&key).is_none_or(|listed| *listed == Value::None) {
                let lift = format!("{key} = {} of the {ancestor}", value.to_toml_value());
                lifts.entry(key).or_insert(lift);
            }
        }
    }
    lifts.into_values().collect()
}

impl Change {
    pub(super) fn to_json(&self) -> serde_json::Value {
        let mut change = json!({ "section": self.item.section(), "from": self.from, "to": self.to });
        match &self.item {
            Item::Node(id) => change["node"] = json!(id),
            Item::Quota { each, .. } => change["each"] = json!(each),
            _ => {}
        }
        if let Some(prefix) = self.item.prefix() {
            change["prefix"] = json!(prefix);
        }
        if !self.lifts.is_empty() {
            change["lifts"] = json!(self.lifts);
        }
        change
    }

    fn lines(&self) -> Vec<String> {
        let none = Fields::new();
        let from = self.from.as_ref().unwrap_or(&none);
        let to = self.to.as_ref().unwrap_or(&none);
        let mark = match (&self.from, &self.to) {
            (None, _) => '+',
            (_, None) => '-',
            _ => '~',
        };

        let keys = BTreeSet::from_iter(from.keys().chain(to.keys()));
        let details = keys.into_iter().filter(|key| from.get(*key) != to.get(*key)).map(|key| match mark {
            _ if key == "config" => key.clone(),
            '+' => format!("{key} = {}", show(key, to)),
            '-' => format!("{key} = {}", show(key, from)),
            _ => format!("{key} {} -> {}", show(key, from), show(key, to)),
        });
        let head = format!("{mark} {}: {}", self.item, Vec::from_iter(details).join(", "));

        let [old, new] =
            [from, to].map(|fields| fields.get("config").and_then(Value::as_text).unwrap_or_default());
        let config = diff(old, new).into_iter().map(|line| format!("    {line}").trim_end().to_owned());
        let lifts = self.lifts.iter().map(|lift| format!("    lifts {lift}"));
        [head.trim_end_matches(": ").to_owned()].into_iter().chain(config).chain(lifts).collect()
    }
}

fn show(key: &str, fields: &Fields) -> String {
    match fields.get(key) {
        None => "none".to_owned(),
        Some(Value::Text(digest)) if key == "digest" => short_digest(digest),
        Some(value) => value.to_toml_value(),
    }
}
