//! `/admin/defaults`.

use crate::query::unknown_parameter;
use crate::values::seconds;
use headwater_node_metadata::{self as model, MAX_CLOSE_AFTER, Retention};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use url::form_urlencoded;
use utoipa::{IntoParams, ToSchema};

/// Replaces the defaults of a prefix. Without any setting, it exempts the prefix from those of shorter ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DefaultsRequest {
    /// A path prefix. It matches whole segments.
    pub prefix: String,
    /// The idle time after which a stream is deleted, such as `30d`. At least one second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
    /// Maximum age of retained data, such as `7d`. At least one second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retain_age: Option<String>,
    /// Maximum size of retained data in bytes. At least 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retain_bytes: Option<u64>,
    /// Whether a stream is placed and opened when it is created.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open_on_create: bool,
    /// The time without an append or a renewal after which a stream is closed as abandoned, such as `30s`. From one
    /// second to 365 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub close_after: Option<String>,
}

impl DefaultsRequest {
    /// Validates everything but the prefix.
    pub fn settings(&self) -> Result<model::Defaults, String> {
        let ttl = self.ttl.as_deref().map(seconds).transpose()?;
        let age = self.retain_age.as_deref().map(seconds).transpose()?;
        if [ttl, age, self.retain_bytes].contains(&Some(0)) {
            return Err("a default of 0 would delete all new data: omit it to set no limit".to_owned());
        }

        let close_after = self.close_after.as_deref().map(seconds).transpose()?;
        if close_after.is_some_and(|seconds| !(1..=MAX_CLOSE_AFTER).contains(&seconds)) {
            return Err("`close_after` must be from 1s to 365d: omit it to set no limit".to_owned());
        }

        let added = model::DefaultsExtension { open_on_create: self.open_on_create, close_after };
        Ok(model::Defaults { ttl, retention: Retention { age, bytes: self.retain_bytes }, added })
    }
}

/// The settings that new streams below a prefix get unless their request has its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Defaults {
    /// The canonical prefix.
    pub prefix: String,
    /// The idle time after which a stream is deleted.
    #[schema(required)]
    pub ttl: Option<String>,
    /// Maximum age of retained data.
    #[schema(required)]
    pub retain_age: Option<String>,
    /// Maximum size of retained data in bytes.
    #[schema(required)]
    pub retain_bytes: Option<u64>,
    /// Whether a stream is placed and opened when it is created.
    #[serde(default)]
    pub open_on_create: bool,
    /// The time without an append or a renewal after which a stream is closed as abandoned.
    #[schema(required)]
    pub close_after: Option<String>,
}

/// All defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DefaultsList {
    /// Ordered by prefix.
    pub defaults: Vec<Defaults>,
}

/// Query of `DELETE /admin/defaults` and `DELETE /admin/holds`.
#[derive(Clone, Debug, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PrefixQuery {
    /// The prefix, as listed.
    pub prefix: String,
}

impl FromStr for PrefixQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut pairs = form_urlencoded::parse(text.as_bytes());
        match (pairs.next(), pairs.next()) {
            (Some((key, _)), _) if key != "prefix" => Err(unknown_parameter(&key)),
            (Some((_, prefix)), None) => Ok(PrefixQuery { prefix: prefix.into_owned() }),
            _ => Err("expected exactly one query parameter: ?prefix=PATH".to_owned()),
        }
    }
}

impl fmt::Display for PrefixQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            &form_urlencoded::Serializer::new(String::new()).append_pair("prefix", &self.prefix).finish(),
        )
    }
}
