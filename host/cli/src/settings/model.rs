//! The tables of a file of settings. `None` is a key that the file omits. Pure.

use super::scalars::{
    Age, Auto, Budget, ByteRate, CloseAfter, Cooldown, Deadline, Faults, Limit, Mode, RequestRate,
    RetainedSize, Size, Slots,
};
use super::value::{Table, Value};
use headwater_node_admin_api::values;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;

pub(super) type Settings = BTreeMap<Item, Table>;

/// What a line of a plan changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Item {
    Node(u64),
    Policy,
    Rebalance,
    Erasure,
    Defaults(String),
    Quota { prefix: String, each: bool },
}

impl Item {
    pub(super) fn section(&self) -> &'static str {
        match self {
            Item::Node(_) => "nodes",
            Item::Policy => "policy",
            Item::Rebalance => "rebalance",
            Item::Erasure => "erasure",
            Item::Defaults(_) => "defaults",
            Item::Quota { .. } => "quotas",
        }
    }

    pub(super) fn prefix(&self) -> Option<&str> {
        match self {
            Item::Defaults(prefix) | Item::Quota { prefix, .. } => Some(prefix),
            _ => None,
        }
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Node(id) => write!(f, "node {id}"),
            Item::Defaults(prefix) => write!(f, "defaults {prefix}"),
            Item::Quota { prefix, each: false } => write!(f, "quota {prefix}"),
            Item::Quota { prefix, each: true } => write!(f, "quota of each segment of {prefix}"),
            other => f.write_str(other.section()),
        }
    }
}

/// Defines a table of the file, and its conversion to the keys that are set, so that none can be forgotten.
macro_rules! table {
    ($name:ident, $example:literal, { $($field:ident: $type:ty),* $(,)? }) => {
        #[derive(Clone, Default, Deserialize)]
        #[serde(deny_unknown_fields, rename_all = "kebab-case", expecting = $example)]
        pub(super) struct $name {
            $(pub $field: Option<$type>),*
        }

        impl From<$name> for Table {
            fn from(table: $name) -> Table {
                let fields = [$((stringify!($field), table.$field.map(Value::from))),*];
                fields.into_iter().filter_map(|(key, value)| Some((key.replace('_', "-"), value?))).collect()
            }
        }
    };
}

table!(Node, "a table such as { slots = 2 }", { slots: Slots, labels: Labels });
table!(Policy, "a table", {
    name: String,
    path: String,
    digest: String,
    on_failure: Mode,
    rollback_after: Faults,
    config_file: String,
    config: String,
});
table!(Rebalance, "a table", { auto: Auto, budget: Budget, cooldown: Cooldown });
table!(Erasure, "a table", { deadline: Deadline });
table!(Defaults, "a table such as { ttl = \"30d\" }", {
    ttl: Age,
    retain_age: Age,
    retain_bytes: RetainedSize,
    open_on_create: bool,
    close_after: CloseAfter,
});
table!(Quota, "a table such as { streams = 100 }", {
    streams: Limit,
    bytes: Size,
    live_readers: Limit,
    request_rate: RequestRate,
    byte_rate: ByteRate,
    each: Each,
});
table!(Each, "the limits of each segment, as in each = { streams = 100 }", {
    streams: Limit,
    bytes: Size,
    live_readers: Limit,
    request_rate: RequestRate,
    byte_rate: ByteRate,
});

#[derive(Clone, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub(super) struct Labels(pub BTreeMap<String, String>);

impl TryFrom<BTreeMap<String, String>> for Labels {
    type Error = String;

    fn try_from(labels: BTreeMap<String, String>) -> Result<Labels, String> {
        values::label_table(labels).map(Labels)
    }
}

impl From<Labels> for Value {
    fn from(labels: Labels) -> Value {
        Value::Table(labels.0.into_iter().map(|(key, value)| (key, Value::Text(value))).collect())
    }
}

impl From<Each> for Value {
    fn from(limits: Each) -> Value {
        Value::Table(limits.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Value {
        if text.is_empty() { Value::None } else { Value::Text(text) }
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Value {
        if flag { Value::Flag(true) } else { Value::None }
    }
}
