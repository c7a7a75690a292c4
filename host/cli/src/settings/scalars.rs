//! The types of single settings, each with the one spelling in which it is compared and printed. Pure.

use super::value::Value;
use crate::output::format::cell;
use headwater_node_admin_api::balance::{parse_budget, parse_cooldown};
use headwater_node_admin_api::defaults::DefaultsRequest;
use headwater_node_admin_api::policies::FailureMode;
use headwater_node_admin_api::{erasure, values};
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Value as Raw;
use std::time::Duration;

/// Defines a type that is validated as it is read, with the functions that read it and spell it.
macro_rules! setting {
    ($name:ident($inner:ty), $read:expr, $spell:expr) => {
        #[derive(Clone, Copy)]
        pub(super) struct $name(pub $inner);

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let read: fn(&Raw) -> Result<$inner, String> = $read;
                read(&Raw::deserialize(deserializer)?).map($name).map_err(D::Error::custom)
            }
        }

        impl From<$name> for Value {
            fn from(setting: $name) -> Value {
                let spell: fn($inner) -> Value = $spell;
                spell(setting.0)
            }
        }
    };
}

setting!(Slots(u32), count, |slots| Value::Count(slots.into()));
setting!(Mode(FailureMode), |raw| Ok(text(raw)?.parse()?), |mode| Value::Text(cell(mode)));
setting!(Faults(u32), count, |faults| if faults == 0 { Value::None } else { Value::Count(faults.into()) });
setting!(Auto(bool), on_or_off, |is_on| Value::Text(if is_on { "on" } else { "off" }.to_owned()));
setting!(Budget(u32), |raw| Ok(parse_budget(count(raw)?)?.get()), |budget| Value::Count(budget.into()));
setting!(Cooldown(Duration), |raw| parse_cooldown(text(raw)?), Value::time);
// A cluster reports its deadline without the fraction.
setting!(Deadline(u64), |raw| Ok(erasure::deadline(text(raw)?)?.as_secs()), seconds);

// In these, `None` is the text "none", which lifts a limit.
setting!(Limit(Option<u64>), limit, |limit| limit.map_or(Value::None, Value::Count));
setting!(Size(Option<u64>), size, |size| size.map_or(Value::None, Value::Size));
setting!(RequestRate(Option<u64>), |raw| rate(limit(raw)?), |rate| Limit(rate).into());
setting!(ByteRate(Option<u64>), |raw| rate(size(raw)?), |rate| Size(rate).into());
setting!(RetainedSize(Option<u64>), retained_size, |size| Size(size).into());
setting!(Age(Option<u64>), age, |age| age.map_or(Value::None, seconds));
setting!(CloseAfter(Option<u64>), close_after, |time| Age(time).into());

fn text(raw: &Raw) -> Result<&str, String> {
    raw.as_str().ok_or_else(|| "expected text in quotes".to_owned())
}

fn on_or_off(raw: &Raw) -> Result<bool, String> {
    match raw.as_str() {
        Some(state @ ("on" | "off")) => Ok(state == "on"),
        _ => Err(r#"expected "on" or "off""#.to_owned()),
    }
}

fn count(raw: &Raw) -> Result<u32, String> {
    u32::deserialize(raw)
        .map_err(|_| format!("expected a whole number from 0 to {}, without quotes", u32::MAX))
}

fn limit(raw: &Raw) -> Result<Option<u64>, String> {
    match raw.as_u64() {
        None if raw != "none" => Err(r#"expected a whole number without quotes, or "none""#.to_owned()),
        limit => Ok(limit),
    }
}

fn size(raw: &Raw) -> Result<Option<u64>, String> {
    match raw.as_str() {
        Some(text) if text != "none" => values::size(text).map(Some),
        _ => limit(raw).map_err(|_| r#"expected a size such as 4096 or "10GiB", or "none""#.to_owned()),
    }
}

fn rate(rate: Option<u64>) -> Result<Option<u64>, String> {
    if rate == Some(0) { Err(r#"a rate is at least 1 per second, or "none""#.to_owned()) } else { Ok(rate) }
}

fn retained_size(raw: &Raw) -> Result<Option<u64>, String> {
    Ok(DefaultsRequest { retain_bytes: size(raw)?, ..Default::default() }.settings()?.retention.bytes)
}

fn age(raw: &Raw) -> Result<Option<u64>, String> {
    Ok(DefaultsRequest { ttl: time_or_none(raw)?, ..Default::default() }.settings()?.ttl)
}

fn close_after(raw: &Raw) -> Result<Option<u64>, String> {
    Ok(DefaultsRequest { close_after: time_or_none(raw)?, ..Default::default() }
        .settings()?
        .added
        .close_after)
}

fn time_or_none(raw: &Raw) -> Result<Option<String>, String> {
    match raw.as_str().ok_or(r#"expected a time such as "30d", or "none""#)? {
        "none" => Ok(None),
        time => Ok(Some(time.to_owned())),
    }
}

fn seconds(seconds: u64) -> Value {
    Value::time(Duration::from_secs(seconds))
}
