//! Compares a file with a cluster, and describes the changes. Pure.

use super::file::File;
use super::model::{Fields, Item, Settings, literal, text_of};
use crate::output::format::{plural, short_digest};
use crate::policy::diff;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const MAX_NAMED: usize = 5;

#[derive(Default)]
pub(super) struct Plan {
    pub changes: Vec<Change>,
    /// What only `--prune` would remove.
    pub kept: Vec<String>,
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
    pub(super) fn new(current: &Settings, file: &File, prune: bool) -> Plan {
        let unlisted =
            current.keys().filter(|it| it.prefix().is_some() && file.sections.contains(it.section()));

        let mut plan = Plan::default();
        for item in BTreeSet::from_iter(file.settings.keys().chain(unlisted)) {
            let from = current.get(item);
            let to = match file.settings.get(item) {
                Some(listed) => plan.merge(item, from, listed, prune),
                None if prune => None,
                None => {
                    plan.kept.push(item.to_string());
                    continue;
                }
            };
            if from != to.as_ref() {
                let lifts = match (from, &to) {
                    (None, Some(fields)) => lifts(item, fields, current, file),
                    _ => Vec::new(),
                };
                plan.changes.push(Change { item: item.clone(), from: from.cloned(), to, lifts });
            }
        }
        plan
    }

    fn merge(
        &mut self,
        item: &Item,
        current: Option<&Fields>,
        listed: &Fields,
        prune: bool,
    ) -> Option<Fields> {
        let mut fields = current.cloned().unwrap_or_default();
        if *item == Item::Policy {
            fields.retain(|key, _| current.is_some_and(|active| is_inherited(key, active, listed)));
        }

        let is_unlisted = |key: &String| item.is_optional(key) && !listed.contains_key(key);
        if prune {
            fields.retain(|key, _| !is_unlisted(key));
        }
        self.kept.extend(fields.keys().filter(|key| is_unlisted(key)).map(|key| format!("{key} of {item}")));

        fields.extend(listed.clone());
        fields.retain(|_, value| !value.is_null());
        let is_lifted = matches!(item, Item::Quota { .. }) && fields.is_empty();
        (!is_lifted).then_some(fields)
    }

    pub(super) fn text(&self) -> String {
        let mut lines = Vec::from_iter(self.changes.iter().flat_map(Change::lines));
        if !self.kept.is_empty() {
            let named = self.kept[..self.kept.len().min(MAX_NAMED)].join(", ");
            let more = if self.kept.len() > MAX_NAMED { ", ..." } else { "" };
            let count = plural(self.kept.len() as u64, "unlisted setting");
            lines.push(format!("keeping {count}, which --prune would remove: {named}{more}"));
        }

        lines.push(match self.changes.len() {
            0 => "the cluster matches the file".to_owned(),
            count => format!("plan: {}", plural(count as u64, "change")),
        });
        lines.join("\n")
    }
}

/// Describes the fields that a new item lacks, and that its prefix has inherited or would inherit from the file.
fn lifts(item: &Item, fields: &Fields, current: &Settings, file: &File) -> Vec<String> {
    let ancestors = item.ancestors();
    let mut lifts = BTreeMap::new();
    for settings in [current, &file.settings] {
        let nearest = ancestors.iter().find_map(|ancestor| settings.get_key_value(ancestor));
        let Some((ancestor, inherited)) = nearest else { continue };

        for (key, value) in inherited {
            if !value.is_null() && !fields.contains_key(key) {
                lifts
                    .entry(key)
                    .or_insert_with(|| format!("{key} = {} of the {ancestor}", literal(key, value)));
            }
        }
    }
    lifts.into_values().collect()
}

/// Whether a field of the active policy stays if the file omits it. As in a deployment, only an update inherits.
fn is_inherited(key: &str, active: &Fields, listed: &Fields) -> bool {
    let is_same = |key| active.get(key) == listed.get(key);
    match key {
        "on-failure" => is_same("digest"),
        "rollback-after" => is_same("name") && text_of(listed, "on-failure") != Some("refuse"),
        _ => is_same("name"),
    }
}

impl Change {
    pub(super) fn to_json(&self) -> Value {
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

        let [old, new] = [from, to].map(|fields| text_of(fields, "config").unwrap_or_default());
        let config = diff(old, new).into_iter().map(|line| format!("    {line}").trim_end().to_owned());
        let lifts = self.lifts.iter().map(|lift| format!("    lifts {lift}"));
        [head.trim_end_matches(": ").to_owned()].into_iter().chain(config).chain(lifts).collect()
    }
}

fn show(key: &str, fields: &Fields) -> String {
    match fields.get(key) {
        None => "none".to_owned(),
        Some(Value::String(digest)) if key == "digest" => short_digest(digest),
        Some(value) => literal(key, value),
    }
}
