//! Parses and validates a file of settings. Each mistake has its line. Pure.

use super::model::{self, Fields, Item, LABEL, SECTIONS, Settings};
use anyhow::{Result, anyhow, ensure};
use headwater_node_admin_api::tenants::without_slash;
use headwater_node_admin_api::values;
use headwater_node_auth::Prefix;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

pub(super) struct File {
    name: String,
    text: String,
    pub sections: BTreeSet<String>,
    pub settings: Settings,
    offsets: BTreeMap<Item, usize>,
}

/// A key with its value.
#[derive(Clone, Copy)]
struct Entry<'a> {
    key: &'a str,
    offset: usize,
    value: &'a DeValue<'a>,
}

impl File {
    pub(super) fn parse(name: &str, text: &str) -> Result<File> {
        // This also gives a configuration the same lines on every system.
        let text = text.replace("\r\n", "\n");
        let mut file = File {
            name: name.to_owned(),
            text: text.clone(),
            sections: BTreeSet::new(),
            settings: Settings::new(),
            offsets: BTreeMap::new(),
        };

        let root = DeTable::parse(&text).map(Spanned::into_inner).map_err(|error| {
            let place = file.line_at(error.span().map_or(0, |span| span.start));
            anyhow!("{place}: invalid TOML: {}", error.message())
        })?;
        ensure!(!root.is_empty(), "{name} has no settings: `headwater export` prints a file to start from");

        for section in entries(&root) {
            file.add_section(section)?;
        }
        Ok(file)
    }

    /// The file's name and the line of one of its items.
    pub(super) fn line_of(&self, item: &Item) -> String {
        self.offsets.get(item).map_or_else(|| self.name.clone(), |offset| self.line_at(*offset))
    }

    fn line_at(&self, offset: usize) -> String {
        let line = 1 + self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        format!("{}, line {line}", self.name)
    }

    fn mistake(&self, entry: Entry<'_>, cause: impl AsRef<str>) -> anyhow::Error {
        anyhow!("{}: `{}`: {}", self.line_at(entry.offset), entry.key, cause.as_ref())
    }

    fn table<'a>(&self, entry: Entry<'a>) -> Result<Vec<Entry<'a>>> {
        let expected = || self.mistake(entry, "expected a table, as `headwater export` prints it");
        entry.value.as_table().map(entries).ok_or_else(expected)
    }

    fn add_section(&mut self, section: Entry<'_>) -> Result<()> {
        if !SECTIONS.contains(&section.key) {
            return Err(self.mistake(section, format!("unknown section: expected {}", SECTIONS.join(", "))));
        }
        self.sections.insert(section.key.to_owned());

        let table = self.table(section)?;
        match section.key {
            "nodes" => table.into_iter().try_for_each(|node| self.add_node(node)),
            "policy" => self.add_policy(section, &table),
            "rebalance" => self.add(Item::Rebalance, section, &table, Fields::new()),
            "erasure" => self.add(Item::Erasure, section, &table, Fields::new()),
            "defaults" => table.into_iter().try_for_each(|defaults| self.add_defaults(defaults)),
            _ => table.into_iter().try_for_each(|quota| self.add_quotas(quota)),
        }
    }

    fn add_node(&mut self, node: Entry<'_>) -> Result<()> {
        let id = node
            .key
            .parse()
            .map_err(|_| self.mistake(node, "expected the id of a node, as in 1 = { slots = 2 }"))?;
        let mut table = self.table(node)?;

        let mut fields = Fields::new();
        for labels in table.extract_if(.., |entry| entry.key == "labels") {
            for label in self.table(labels)? {
                let value = scalar(label.value);
                let text = model::text(&value).map_err(|cause| self.mistake(label, cause))?;
                fields.insert(format!("{LABEL}{}", label.key), text.into());
            }
            values::label_table(model::labels(&fields)).map_err(|cause| self.mistake(labels, cause))?;
        }
        self.add(Item::Node(id), node, &table, fields)
    }

    fn add_policy(&mut self, section: Entry<'_>, table: &[Entry<'_>]) -> Result<()> {
        self.add(Item::Policy, section, table, Fields::new())?;

        let fields = &self.settings[&Item::Policy];
        let has = |key| fields.get(key).is_some_and(|value| !value.is_null());
        let cause = if !has("name") && !has("path") && !has("digest") {
            "expected a `path`, or the `name` or `digest` of a stored policy"
        } else if has("path") && has("digest") {
            "`path` and `digest` exclude each other: remove one"
        } else if has("config") && has("config-file") {
            "`config` and `config-file` exclude each other: remove one"
        } else if has("rollback-after") && model::text_of(fields, "on-failure") == Some("refuse") {
            "`rollback-after` would lift the policy's constraints: remove it, or set `on-failure` to \"fallback\""
        } else {
            return Ok(());
        };
        Err(self.mistake(section, cause))
    }

    fn add_defaults(&mut self, entry: Entry<'_>) -> Result<()> {
        let item = Item::Defaults(self.prefix(entry)?);
        self.add(item, entry, &self.table(entry)?, Fields::new())
    }

    fn add_quotas(&mut self, entry: Entry<'_>) -> Result<()> {
        let prefix = format!("{}/", without_slash(&self.prefix(entry)?));
        let mut own = self.table(entry)?;
        let each = own.extract_if(.., |entry| entry.key == "each").next();

        let mut quotas = Vec::new();
        if let Some(each) = each {
            let example =
                |_| self.mistake(each, "expected the limits of each segment, as in each = { streams = 100 }");
            quotas.push((true, each, self.table(each).map_err(example)?));
        }
        if each.is_none() || !own.is_empty() {
            quotas.push((false, entry, own));
        }

        for (each, entry, limits) in quotas {
            if limits.is_empty() {
                return Err(self.mistake(entry, "a quota needs `streams`, `bytes` or `live-readers`"));
            }
            self.add(Item::Quota { prefix: prefix.clone(), each }, entry, &limits, Fields::new())?;
        }
        Ok(())
    }

    fn prefix(&self, entry: Entry<'_>) -> Result<String> {
        let prefix = entry.key.parse::<Prefix>().map_err(|cause| self.mistake(entry, cause))?;
        Ok(prefix.as_str().to_owned())
    }

    /// Adds an item with `fields` and the values in `table`.
    fn add(&mut self, item: Item, head: Entry<'_>, table: &[Entry<'_>], mut fields: Fields) -> Result<()> {
        if self.settings.contains_key(&item) {
            return Err(self.mistake(head, format!("{item} is already set in {}", self.line_of(&item))));
        }

        for &entry in table {
            let known = item.keys().iter().find(|(key, _)| *key == entry.key);
            let (_, parse) = known.ok_or_else(|| self.mistake(entry, unknown_key(&item)))?;
            let value = parse(&scalar(entry.value)).map_err(|cause| self.mistake(entry, cause))?;
            fields.insert(entry.key.to_owned(), value);
        }

        self.offsets.insert(item.clone(), head.offset);
        self.settings.insert(item, fields);
        Ok(())
    }
}

/// In the order of the file.
fn entries<'a>(table: &'a DeTable<'a>) -> Vec<Entry<'a>> {
    let mut entries = Vec::from_iter(table.iter().map(|(key, value)| Entry {
        key: key.get_ref(),
        offset: key.span().start,
        value: value.get_ref(),
    }));
    entries.sort_by_key(|entry| entry.offset);
    entries
}

/// Null for a type that no key takes.
fn scalar(value: &DeValue<'_>) -> Value {
    match value {
        DeValue::String(text) => Value::from(&**text),
        DeValue::Integer(number) => u64::from_str_radix(number.as_str(), number.radix()).ok().into(),
        DeValue::Boolean(switch) => Value::from(*switch),
        _ => Value::Null,
    }
}

fn unknown_key(item: &Item) -> String {
    let table = match item {
        Item::Node(_) => Some("labels"),
        Item::Quota { each: false, .. } => Some("each"),
        _ => None,
    };
    let keys = Vec::from_iter(item.keys().iter().map(|(key, _)| *key).chain(table));
    format!("unknown key for {item}: expected {}", keys.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_has_its_line_and_cause() {
        for (text, line, cause) in [
            ("[nodes]\n1 = { slots = 1", 2, "invalid TOML"),
            ("\n[quota]", 2, "unknown section"),
            ("[[quotas]]", 1, "expected a table"),
            ("[nodes]\na = {}", 2, "the id of a node"),
            ("[nodes.1]\n\nslots = -1", 3, "a whole number"),
            ("[nodes.1]\nzone = 'a'", 2, "expected slots, labels"),
            ("[nodes.1.labels]\nzone = 'a'\nrack = 7", 3, "text in quotes"),
            ("[nodes.1]\nlabels = { 'a=b' = 'c' }", 2, "equals sign"),
            ("[nodes]\n1 = {}\n01 = {}", 3, "already set in f.toml, line 2"),
            ("[policy]\nconfig = ''", 1, "expected a `path`"),
            ("[policy]\npath = 'a'\ndigest = 'b'", 1, "exclude each other"),
            ("[policy]\nname = 'a'\nconfig = ''\nconfig-file = 'b'", 1, "exclude each other"),
            ("[policy]\nname = 'a'\non-failure = 'refuse'\nrollback-after = 3", 1, "would lift"),
            ("[policy]\nname = 'a'\non-failure = 'ignore'", 3, "`fallback` or `refuse`"),
            ("[rebalance]\nauto = true", 2, r#""on" or "off""#),
            ("[rebalance]\nbudget = 0", 2, "1 to 60000"),
            ("[rebalance]\ncooldown = '2d'", 2, "1s to 1d"),
            ("[erasure]\ndeadline = '1h'", 2, "24h to 365d"),
            ("[defaults]\n'rooms/' = {}", 2, "must start with `/`"),
            ("[defaults.'/a/']\nttl = '0s'", 2, "delete all new data"),
            ("[defaults.'/a/']\nttl = 30", 2, "a time such as"),
            ("[defaults.'/a/']\nretain-bytes = 0", 2, "delete all new data"),
            ("[defaults.'/a/']\nclose-after = '400d'", 2, "1s to 365d"),
            ("[quotas]\n'/a/' = {}", 2, "a quota needs"),
            ("[quotas]\n'/a/' = { each = true }", 2, "each = {"),
            ("[quotas]\n'/a/' = { bytes = '10G' }", 2, "ambiguous"),
            ("[quotas]\n'/a/' = { streams = 1.5 }", 2, "a whole number"),
            ("[quotas]\n'/a/' = { streams = 1 }\n'/%61' = { streams = 2 }", 3, "already set"),
        ] {
            for text in [text.to_owned(), text.replace('\n', "\r\n")] {
                let error = File::parse("f.toml", &text).err().expect(&text).to_string();
                assert!(
                    error.starts_with(&format!("f.toml, line {line}: ")) && error.contains(cause),
                    "{error}"
                );
            }
        }
    }

    #[test]
    fn spellings_of_a_value_are_equal() {
        let settings = |text| File::parse("f.toml", text).unwrap().settings;
        assert_eq!(
            settings("quotas.'/a'.bytes = 1_024\ndefaults.'/%61/'.ttl = '48h'"),
            settings("[defaults]\n'/a/' = { ttl = '2d' }\n[quotas.'/a/']\nbytes = '1 kib'")
        );
    }
}
