//! `/admin/labels`: the labels of prefixes. Those of nodes are in [`crate::nodes`].

use crate::query::{distinct_parameters, unknown_parameter};
use crate::rehearsal::RegressionExample;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use url::form_urlencoded;
use utoipa::{IntoParams, ToSchema};

const DEFAULT_LIMIT: usize = 1_000;
/// Maximum number of prefixes in a page.
pub const MAX_LIMIT: usize = 10_000;

/// Sets and removes labels of a prefix. Its other labels are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LabelRequest {
    /// A path prefix. It matches whole segments.
    pub prefix: String,
    /// The labels to set.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub set: BTreeMap<String, String>,
    /// The keys to remove. The prefix need not have them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub remove: BTreeSet<String>,
    /// Makes the change even if it leaves existing streams without a node.
    #[serde(default)]
    pub force: bool,
    /// Changes nothing, and responds as the change would.
    #[serde(default)]
    pub dry_run: bool,
}

/// The labels of a prefix after a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LabelResult {
    /// The canonical prefix, with a trailing slash.
    pub prefix: String,
    /// Its own labels.
    pub labels: BTreeMap<String, String>,
    /// The labels that it has from shorter prefixes, without those that it overrides.
    pub inherited: BTreeMap<String, String>,
    /// What the change does to existing streams. Null if it cannot affect any, or was forced and could not be tried.
    #[schema(required)]
    pub impact: Option<LabelImpact>,
    /// The nodes that did not confirm the change in time. Each has it once it is in contact with the leader.
    pub unconfirmed_nodes: Vec<u64>,
}

/// What the active policy does with the streams of a prefix once its labels have changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LabelImpact {
    /// The streams that were tried.
    pub streams: u64,
    /// Whether the prefix has more.
    pub is_sample: bool,
    /// Those that get a node before the change and none after it, now or once every node is in service.
    pub stranded: u64,
    /// Up to 5 of those.
    pub examples: Vec<RegressionExample>,
    /// The others that get no node after the change. They get none before it either.
    pub already_stranded: u64,
    /// Those that are open on a node that the change forbids, and have another to go to.
    pub moving: u64,
}

/// The labels of a prefix, and one page of the labelled prefixes below it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LabelReport {
    /// The canonical prefix, with a trailing slash.
    pub prefix: String,
    /// Its own labels.
    pub labels: BTreeMap<String, String>,
    /// The labels that it has from shorter prefixes, without those that it overrides.
    pub inherited: BTreeMap<String, String>,
    /// The longer prefixes that have labels of their own, at any depth.
    pub below: Vec<PrefixLabels>,
    /// `after` of the next page, or null on the last.
    #[schema(required)]
    pub next: Option<String>,
}

/// The labels that were set on a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PrefixLabels {
    /// The canonical prefix, with a trailing slash.
    pub prefix: String,
    /// Its own labels.
    pub labels: BTreeMap<String, String>,
}

/// Query of `GET /admin/labels`.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct LabelQuery {
    /// A path prefix. It matches whole segments. Defaults to `/`.
    pub prefix: Option<String>,
    /// `next` of the previous page.
    pub after: Option<String>,
    /// The page size. Defaults to 1,000, and values above 10,000 count as 10,000.
    pub limit: Option<usize>,
}

impl LabelImpact {
    /// Such as `3 of 2000 sampled streams`.
    pub fn share(&self, count: u64) -> String {
        let sampled = if self.is_sample { "sampled " } else { "" };
        let plural = if self.streams == 1 { "" } else { "s" };
        format!("{count} of {} {sampled}stream{plural}", self.streams)
    }
}

impl LabelQuery {
    /// The number of prefixes in a full page.
    pub fn page_size(&self) -> usize {
        self.limit.unwrap_or(DEFAULT_LIMIT).min(MAX_LIMIT)
    }
}

impl FromStr for LabelQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut query = LabelQuery::default();
        for (key, value) in distinct_parameters(text)? {
            match &*key {
                "prefix" => query.prefix = Some(value.into()),
                "after" => query.after = Some(value.into()),
                "limit" => {
                    let limit = value.parse().ok().filter(|limit| *limit > 0);
                    query.limit = Some(limit.ok_or("`limit` must be a positive integer")?);
                }
                _ => return Err(unknown_parameter(&key)),
            }
        }
        Ok(query)
    }
}

impl fmt::Display for LabelQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = self.limit.map(|limit| limit.to_string());
        let pairs = [("prefix", &self.prefix), ("after", &self.after), ("limit", &limit)];
        let pairs = pairs.into_iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
        f.write_str(&form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish())
    }
}
