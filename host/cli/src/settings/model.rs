//! The settings of a cluster, with one spelling for each value, so that two of them can be compared. Pure.

use crate::output::format::escape;
use crate::tenants::inheritance::{covering, parent};
use headwater_node_admin_api::balance::{parse_budget, parse_cooldown};
use headwater_node_admin_api::defaults::DefaultsRequest;
use headwater_node_admin_api::policies::FailureMode;
use headwater_node_admin_api::{erasure, values};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

pub(super) const SECTIONS: [&str; 6] = ["nodes", "policy", "rebalance", "erasure", "defaults", "quotas"];
/// Precedes the key of a label among the fields of a node.
pub(super) const LABEL: &str = "labels.";

/// What one request sets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Item {
    Node(u64),
    Policy,
    Rebalance,
    Erasure,
    Defaults(String),
    Quota { prefix: String, each: bool },
}

/// The values of an item by key. In a file, null lifts one.
pub(super) type Fields = BTreeMap<String, Value>;
pub(super) type Settings = BTreeMap<Item, Fields>;

type Parsed = Result<Value, String>;
/// A key, and the function that validates its value and gives it its one spelling.
type Key = (&'static str, fn(&Value) -> Parsed);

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

    /// In the order of an export, and without `labels` and `each`, which are tables.
    pub(super) fn keys(&self) -> &'static [Key] {
        match self {
            Item::Node(_) => &[("slots", |it| Ok(small_count(it)?.into()))],
            Item::Policy => &[
                ("name", any_text),
                ("path", any_text),
                ("digest", any_text),
                ("on-failure", |it| Ok(text(it)?.parse::<FailureMode>().map(|_| it.clone())?)),
                ("rollback-after", |it| Ok(Some(small_count(it)?).filter(|faults| *faults > 0).into())),
                ("config-file", any_text),
                ("config", any_text),
            ],
            Item::Rebalance => &[
                ("auto", on_or_off),
                ("budget", |it| Ok(parse_budget(small_count(it)?)?.get().into())),
                ("cooldown", |it| parse_cooldown(text(it)?).map(time)),
            ],
            Item::Erasure => &[("deadline", |it| erasure::deadline(text(it)?).map(whole_seconds))],
            Item::Defaults(_) => &[
                ("ttl", |it| default_time(it, |request| &mut request.ttl)),
                ("retain-age", |it| default_time(it, |request| &mut request.retain_age)),
                ("retain-bytes", retained_bytes),
                ("open-on-create", |it| {
                    Ok(it.as_bool().ok_or("expected true or false")?.then_some(true).into())
                }),
                ("close-after", |it| default_time(it, |request| &mut request.close_after)),
            ],
            Item::Quota { .. } => &[("streams", limit), ("bytes", size), ("live-readers", limit)],
        }
    }

    pub(super) fn prefix(&self) -> Option<&str> {
        match self {
            Item::Defaults(prefix) | Item::Quota { prefix, .. } => Some(prefix),
            _ => None,
        }
    }

    /// The items that apply to this one's prefix while it does not exist. Only the first that exists does.
    pub(super) fn ancestors(&self) -> Vec<Item> {
        match self {
            Item::Defaults(prefix) => {
                let shorter = covering(prefix).filter(|other| other != prefix);
                shorter.map(|other| Item::Defaults(other.to_owned())).collect()
            }
            Item::Quota { prefix, each: false } => Vec::from_iter(
                parent(prefix).map(|parent| Item::Quota { prefix: parent.to_owned(), each: true }),
            ),
            _ => Vec::new(),
        }
    }

    /// Whether the item can do without this field.
    pub(super) fn is_optional(&self, key: &str) -> bool {
        self.prefix().is_some() || key.starts_with(LABEL) || matches!(key, "config" | "rollback-after")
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

pub(super) fn labels(node: &Fields) -> BTreeMap<String, String> {
    let labels = node.iter().filter_map(|(key, value)| Some((key.strip_prefix(LABEL)?, value.as_str()?)));
    labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

pub(super) fn text_of<'a>(fields: &'a Fields, key: &str) -> Option<&'a str> {
    fields.get(key)?.as_str()
}

/// A value as TOML on one line.
pub(super) fn literal(key: &str, value: &Value) -> String {
    let size = value.as_u64().filter(|_| key.ends_with("bytes"));
    let units = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match size.and_then(|size| in_largest_unit(size.into(), &units)) {
        Some(size) => format!("\"{size}\""),
        // The escapes of JSON are also those of TOML.
        None => escape(&value.to_string()),
    }
}

fn in_largest_unit(amount: u128, units: &[(&str, u128)]) -> Option<String> {
    let (name, unit) = units.iter().find(|(_, unit)| amount > 0 && amount.is_multiple_of(*unit))?;
    Some(format!("{}{name}", amount / unit))
}

fn time(time: Duration) -> Value {
    let units = [("d", 86_400_000), ("h", 3_600_000)];
    in_largest_unit(time.as_millis(), &units).unwrap_or_else(|| values::show_duration(time)).into()
}

/// A cluster reports its deadline without the fraction.
fn whole_seconds(deadline: Duration) -> Value {
    time(Duration::from_secs(deadline.as_secs()))
}

pub(super) fn text(value: &Value) -> Result<&str, String> {
    value.as_str().ok_or_else(|| "expected text in quotes".to_owned())
}

fn any_text(value: &Value) -> Parsed {
    text(value).map(Value::from)
}

fn on_or_off(value: &Value) -> Parsed {
    let is_valid = value == "on" || value == "off";
    is_valid.then(|| value.clone()).ok_or_else(|| r#"expected "on" or "off""#.to_owned())
}

fn small_count(value: &Value) -> Result<u32, String> {
    let count = value.as_u64().and_then(|count| count.try_into().ok());
    count.ok_or_else(|| format!("expected a whole number from 0 to {}, without quotes", u32::MAX))
}

fn limit(value: &Value) -> Parsed {
    match value.as_u64() {
        None if value != "none" => Err(r#"expected a whole number without quotes, or "none""#.to_owned()),
        limit => Ok(limit.into()),
    }
}

fn size(value: &Value) -> Parsed {
    match value.as_str() {
        Some(text) if text != "none" => values::size(text).map(Value::from),
        _ => limit(value).map_err(|_| r#"expected a size such as 4096 or "10GiB", or "none""#.to_owned()),
    }
}

fn retained_bytes(value: &Value) -> Parsed {
    let size = size(value)?;
    DefaultsRequest { retain_bytes: size.as_u64(), ..DefaultsRequest::default() }.settings()?;
    Ok(size)
}

/// Validates a time as a cluster does for this field of the defaults.
fn default_time(value: &Value, field: fn(&mut DefaultsRequest) -> &mut Option<String>) -> Parsed {
    let given = value.as_str().ok_or(r#"expected a time such as "30d", or "none""#)?;
    if given == "none" {
        return Ok(Value::Null);
    }

    let mut request = DefaultsRequest::default();
    *field(&mut request) = Some(given.to_owned());
    request.settings()?;
    Ok(time(Duration::from_secs(values::seconds(given)?)))
}
