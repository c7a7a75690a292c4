//! A setting as it is compared, and as it is written in JSON and in TOML. Pure.

use crate::output::format::escape;
use headwater_node_admin_api::values::show_duration;
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use toml_writer::{TomlKeyBuilder, TomlStringBuilder, TomlWrite, WriteTomlKey, WriteTomlValue};

const SIZE_UNITS: [(&str, u128); 4] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
const TIME_UNITS: [(&str, u128); 2] = [("d", 86_400_000), ("h", 3_600_000)];

/// In the order of an export.
pub(super) type Table = Vec<(String, Value)>;

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub(super) enum Value {
    /// Lifts a setting, which an omitted key does not.
    None,
    Flag(bool),
    Count(u64),
    Size(u64),
    Text(String),
    #[serde(serialize_with = "as_map")]
    Table(Table),
}

fn as_map<S: Serializer>(table: &Table, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(table.iter().map(|(key, value)| (key, value)))
}

impl Value {
    pub(super) fn time(time: Duration) -> Value {
        Value::Text(in_largest_unit(time.as_millis(), &TIME_UNITS).unwrap_or_else(|| show_duration(time)))
    }

    pub(super) fn as_text(&self) -> Option<&str> {
        if let Value::Text(text) = self { Some(text) } else { None }
    }
}

fn in_largest_unit(amount: u128, units: &[(&str, u128)]) -> Option<String> {
    let (name, unit) = units.iter().find(|(_, unit)| amount > 0 && amount.is_multiple_of(*unit))?;
    Some(format!("{}{name}", amount / unit))
}

impl WriteTomlValue for Value {
    fn write_toml_value<W: TomlWrite + ?Sized>(&self, writer: &mut W) -> fmt::Result {
        match self {
            Value::None => writer.value("none"),
            Value::Flag(flag) => writer.value(flag),
            Value::Count(count) => writer.value(count),
            Value::Size(size) => match in_largest_unit((*size).into(), &SIZE_UNITS) {
                Some(size) => writer.value(size),
                None => writer.value(size),
            },
            // What is unsafe on a terminal is escaped later, which only a basic string allows.
            Value::Text(text) => match TomlStringBuilder::new(text).as_ml_literal() {
                Some(block) if text.contains('\n') && escape(text) == *text => writer.value(block),
                _ => writer.value(TomlStringBuilder::new(text).as_basic()),
            },
            Value::Table(table) => writer.value(ordered(table)),
        }
    }
}

/// A key that sorts by its position, and is never a literal string.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key<'a>(usize, &'a str);

pub(super) fn ordered(table: &Table) -> BTreeMap<Key<'_>, &Value> {
    table.iter().enumerate().map(|(position, (key, value))| (Key(position, key), value)).collect()
}

impl WriteTomlKey for Key<'_> {
    fn write_toml_key<W: TomlWrite + ?Sized>(&self, writer: &mut W) -> fmt::Result {
        let key = TomlKeyBuilder::new(self.1);
        writer.key(key.as_unquoted().unwrap_or_else(|| key.as_basic()))
    }
}
