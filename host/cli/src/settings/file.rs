//! Parses and validates a file of settings. Each mistake has its line. Pure.

use super::model::{Defaults, Erasure, Item, Node, Policy, Quota, Rebalance, Settings};
use super::value::Table;
use anyhow::{Result, anyhow, ensure};
use headwater_node_admin_api::tenants::without_slash;
use headwater_node_auth::Prefix;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use toml::Spanned;
use toml::de::{DeTable, Deserializer};

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Document {
    nodes: BTreeMap<Spanned<String>, Node>,
    policy: Option<Spanned<Policy>>,
    rebalance: Option<Rebalance>,
    erasure: Option<Erasure>,
    defaults: BTreeMap<Spanned<String>, Defaults>,
    quotas: BTreeMap<Spanned<String>, Quota>,
}

#[derive(Default)]
pub(super) struct File {
    name: String,
    text: String,
    offsets: BTreeMap<Item, usize>,
    pub sections: BTreeSet<String>,
    pub policy: Option<Policy>,
    /// All but the policy.
    pub settings: Settings,
}

impl File {
    pub(super) fn parse(name: &str, text: &str) -> Result<File> {
        // This also gives a configuration the same lines on every system.
        let text = text.replace("\r\n", "\n");
        let mut file = File { name: name.to_owned(), text: text.clone(), ..File::default() };

        let root = DeTable::parse(&text).map_err(|error| file.explain("invalid TOML: ", error))?;
        file.sections = root.get_ref().keys().map(ToString::to_string).collect();
        ensure!(
            !file.sections.is_empty(),
            "{name} has no settings: `headwater export` prints a file to start from"
        );

        let document =
            Document::deserialize(Deserializer::from(root)).map_err(|error| file.explain("", error))?;
        file.settings.extend(document.rebalance.map(|table| (Item::Rebalance, table.into())));
        file.settings.extend(document.erasure.map(|table| (Item::Erasure, table.into())));
        if let Some(policy) = document.policy {
            file.offsets.insert(Item::Policy, policy.span().start);
            file.policy = Some(policy.into_inner());
        }
        for (key, node) in document.nodes {
            let cause = format!("`{key}`: expected the id of a node, as in 1 = {{ slots = 2 }}");
            let id = key.get_ref().parse().map_err(|_| file.mistake(&key, cause))?;
            file.add(&key, Item::Node(id), node.into())?;
        }
        for (key, defaults) in document.defaults {
            file.add(&key, Item::Defaults(file.prefix(&key)?), defaults.into())?;
        }
        for (key, quota) in document.quotas {
            file.add_quotas(&key, quota)?;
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

    fn mistake<T>(&self, place: &Spanned<T>, cause: impl Display) -> anyhow::Error {
        anyhow!("{}: {cause}", self.line_at(place.span().start))
    }

    fn explain(&self, kind: &str, mut error: toml::de::Error) -> anyhow::Error {
        let line = self.line_at(error.span().map_or(0, |span| span.start));
        // Without its input, the error names the key instead of quoting the line.
        error.set_input(None);
        anyhow!("{line}: {kind}{}", error.to_string().trim_end().replace('\n', ", "))
    }

    fn add_quotas(&mut self, key: &Spanned<String>, mut quota: Quota) -> Result<()> {
        let prefix = format!("{}/", without_slash(&self.prefix(key)?));
        let each = quota.each.take().map(Table::from);
        let own = Table::from(quota);
        if each.as_ref().unwrap_or(&own).is_empty() {
            let cause = "a quota needs `streams`, `bytes`, `live-readers`, `request-rate` or `byte-rate`";
            return Err(self.mistake(key, cause));
        }

        if !own.is_empty() {
            self.add(key, Item::Quota { prefix: prefix.clone(), each: false }, own)?;
        }
        each.map_or(Ok(()), |limits| self.add(key, Item::Quota { prefix, each: true }, limits))
    }

    fn prefix(&self, key: &Spanned<String>) -> Result<String> {
        let prefix = key.get_ref().parse::<Prefix>().map_err(|cause| self.mistake(key, cause))?;
        Ok(prefix.as_str().to_owned())
    }

    fn add(&mut self, key: &Spanned<String>, item: Item, table: Table) -> Result<()> {
        if self.settings.insert(item.clone(), table).is_some() {
            return Err(self.mistake(key, format!("{item} is also set in {}", self.line_of(&item))));
        }
        self.offsets.insert(item, key.span().start);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_has_its_line_and_cause() {
        for (text, line, cause) in [
            ("[nodes]\n1 = { slots = 1", 2, "invalid TOML"),
            ("\n[quota]", 2, "unknown field `quota`"),
            ("[[quotas]]", 1, "expected a map"),
            ("[nodes]\na = {}", 2, "the id of a node"),
            ("[nodes.1]\n\nslots = -1", 3, "a whole number"),
            ("[nodes.1]\nzone = 'a'", 2, "expected `slots` or `labels`"),
            ("[nodes.1.labels]\nzone = 'a'\nrack = 7", 3, "expected a string, in `nodes.1.labels.rack`"),
            ("[nodes.1]\nlabels = { 'a=b' = 'c' }", 2, "equals sign"),
            ("[nodes]\n01 = {}\n1 = {}", 3, "also set in f.toml, line 2"),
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
            ("[quotas]\n'/a/' = { streams = 1 }\n'/%61' = { streams = 2 }", 2, "also set in f.toml, line 3"),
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
