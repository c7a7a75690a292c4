//! `/admin/usage` and `/admin/quotas`. The client listener serves the same usage report.

use crate::query::{distinct_parameters, unknown_parameter};
use crate::streams::present;
use headwater_node_metadata::{State, tenant};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;
use url::form_urlencoded;
use utoipa::{IntoParams, ToSchema};

/// The usual upper bound on the age of a byte count: an owner commits appends after 10 s.
pub const MAX_AGE_SECONDS: u64 = 15;
const DEFAULT_LIMIT: usize = 1_000;
/// Maximum number of segments in a page.
pub const MAX_LIMIT: usize = 10_000;

/// The limits of a prefix. Null is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Limits {
    /// Streams.
    #[schema(required)]
    pub streams: Option<u64>,
    /// Retained bytes.
    #[schema(required)]
    pub bytes: Option<u64>,
    /// Live readers on each node.
    #[schema(required)]
    pub live_readers: Option<u64>,
    /// Requests per second on each node.
    #[schema(required)]
    pub request_rate: Option<u64>,
    /// Body bytes per second on each node.
    #[schema(required)]
    pub byte_rate: Option<u64>,
}

/// What the streams of a prefix hold, and their traffic. The totals of traffic are null unless the prefix has or had a
/// quota, at cluster version 23 or later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct PrefixUsage {
    /// The canonical prefix with a trailing slash, or the name of a stream that has none below it.
    pub prefix: String,
    /// The number of streams.
    pub streams: u64,
    /// Retained bytes. Data that a fork inherits counts for its source.
    pub bytes: u64,
    /// The quota of exactly this prefix. Those of shorter prefixes apply too.
    #[schema(required)]
    pub quota: Option<Limits>,
    /// Bytes that appends and creates have stored.
    #[schema(required)]
    pub appended_bytes: Option<u64>,
    /// Bytes of the response bodies of reads, as they were sent.
    #[schema(required)]
    pub read_bytes: Option<u64>,
    /// Requests that their credential, the policy and the rates have admitted.
    #[schema(required)]
    pub requests: Option<u64>,
    /// When these totals begin, in Unix milliseconds. Null until something is counted.
    #[schema(required)]
    pub since_ms: Option<u64>,
}

/// The usage of a prefix, and one page of the segments below it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct UsageReport {
    /// The prefix as a whole.
    pub total: PrefixUsage,
    /// The segments that have streams or totals, in the order of their first names.
    pub segments: Vec<PrefixUsage>,
    /// `from` of the next page, or null on the last.
    #[schema(required)]
    pub next: Option<String>,
    /// The last this many seconds may be missing from `bytes` and from the totals.
    pub max_age_seconds: u64,
}

/// Query of `GET /admin/usage`.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct UsageQuery {
    /// A path prefix. It matches whole segments. Defaults to `/`.
    pub prefix: Option<String>,
    /// `next` of the previous page.
    pub from: Option<String>,
    /// The page size. Defaults to 1,000, and values above 10,000 count as 10,000.
    pub limit: Option<usize>,
}

/// Replaces a quota. It needs at least one limit. An omitted rate stays what it was for the prefix, and null lifts it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct QuotaRequest {
    /// A path prefix. It matches whole segments.
    pub prefix: String,
    /// Gives each segment below the prefix this quota, unless it has its own.
    #[serde(default)]
    pub each: bool,
    /// Maximum number of streams.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub streams: Option<u64>,
    /// Maximum retained bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Maximum number of live readers on each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub live_readers: Option<u64>,
    /// Maximum requests per second on each node, at least 1.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub request_rate: Option<Option<u64>>,
    /// Maximum body bytes per second on each node, at least 1.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub byte_rate: Option<Option<u64>>,
}

/// A quota as it was set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Quota {
    /// The canonical prefix, with a trailing slash.
    pub prefix: String,
    /// Whether it applies to each segment below the prefix, instead of the prefix as a whole.
    pub each: bool,
    /// The limits.
    #[serde(flatten)]
    pub limits: Limits,
}

/// All quotas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct QuotaList {
    /// Ordered by prefix.
    pub quotas: Vec<Quota>,
}

/// Query of `DELETE /admin/quotas`.
#[derive(Clone, Debug, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct QuotaQuery {
    /// The prefix, as listed.
    pub prefix: String,
    /// Selects the quota for each segment below the prefix.
    #[param(required = false)]
    pub each: bool,
}

/// Converts a canonical prefix to the metadata's form, in which `/a` and `/a/` are the same.
pub fn without_slash(prefix: &str) -> &str {
    prefix.strip_suffix('/').unwrap_or(prefix)
}

impl From<tenant::Quota> for Limits {
    fn from(quota: tenant::Quota) -> Limits {
        Limits {
            streams: quota.streams,
            bytes: quota.bytes,
            live_readers: quota.live_readers,
            request_rate: quota.rates().requests.map(NonZeroU64::get),
            byte_rate: quota.rates().bytes.map(NonZeroU64::get),
        }
    }
}

impl UsageQuery {
    /// Selects a page of the segments below `prefix`.
    pub fn new(prefix: &str, from: Option<String>, limit: Option<usize>) -> UsageQuery {
        UsageQuery { prefix: Some(prefix.to_owned()), from, limit }
    }
}

impl QuotaQuery {
    /// Selects the quota of `prefix`, or the one for each of its segments.
    pub fn new(prefix: String, each: bool) -> QuotaQuery {
        QuotaQuery { prefix, each }
    }
}

impl Quota {
    /// Describes a quota of the metadata.
    pub fn new(prefix: &str, each: bool, quota: tenant::Quota) -> Quota {
        Quota { prefix: format!("{prefix}/"), each, limits: quota.into() }
    }
}

impl QuotaList {
    /// Lists the quotas of `state`.
    pub fn new(state: &State) -> QuotaList {
        QuotaList {
            quotas: state.quotas().map(|(prefix, each, quota)| Quota::new(prefix, each, quota)).collect(),
        }
    }
}

impl UsageReport {
    /// Reports on `prefix`, which is in the metadata's form, with the page that `query` selects.
    pub fn new(state: &State, prefix: &str, query: &UsageQuery) -> UsageReport {
        let describe = |prefix: &str, is_stream: bool| {
            let tenant::Usage { streams, bytes, .. } = state.usage(prefix);
            let slash = if is_stream && streams <= 1 { "" } else { "/" };
            let quota = state.quota(prefix).map(Limits::from);
            let metered = state.metered(prefix);
            let zero = (quota.is_some() && state.has_metering()).then(Default::default);
            let counts = metered.map(|metered| metered.counts).or(zero);
            PrefixUsage {
                prefix: format!("{prefix}{slash}"),
                streams,
                bytes,
                quota,
                appended_bytes: counts.map(|counts| counts.appended_bytes),
                read_bytes: counts.map(|counts| counts.read_bytes),
                requests: counts.map(|counts| counts.requests),
                since_ms: metered.map(|metered| metered.since_ms),
            }
        };
        let mut rest = state.billed_segments(prefix, query.from.as_deref().unwrap_or_default());
        let page = rest.by_ref().take(query.limit.unwrap_or(DEFAULT_LIMIT).min(MAX_LIMIT));
        UsageReport {
            total: describe(prefix, false),
            segments: page.map(|(segment, first)| describe(&segment, segment == first)).collect(),
            next: rest.next().map(|(_, first)| first.to_string()),
            max_age_seconds: MAX_AGE_SECONDS,
        }
    }
}

impl FromStr for UsageQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut query = UsageQuery::default();
        for (key, value) in distinct_parameters(text)? {
            match &*key {
                "prefix" => query.prefix = Some(value.into()),
                "from" => query.from = Some(value.into()),
                "limit" => {
                    query.limit = Some(value.parse().map_err(|_| "`limit` must be a non-negative integer")?)
                }
                _ => return Err(unknown_parameter(&key)),
            }
        }
        Ok(query)
    }
}

impl fmt::Display for UsageQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = self.limit.map(|limit| limit.to_string());
        let pairs = [("prefix", &self.prefix), ("from", &self.from), ("limit", &limit)];
        let pairs = pairs.into_iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
        f.write_str(&form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish())
    }
}

impl FromStr for QuotaQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut prefix = None;
        let mut each = false;
        for (key, value) in distinct_parameters(text)? {
            match &*key {
                "prefix" => prefix = Some(value.into_owned()),
                "each" => each = value.parse().map_err(|_| "`each` must be true or false")?,
                _ => return Err(unknown_parameter(&key)),
            }
        }
        Ok(QuotaQuery { prefix: prefix.ok_or("missing query parameter: ?prefix=PATH")?, each })
    }
}

impl fmt::Display for QuotaQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = [("prefix", &self.prefix), ("each", &self.each.to_string())];
        f.write_str(&form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish())
    }
}
