//! `/admin/top`.

use crate::query::unknown_parameter;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use url::form_urlencoded;
use utoipa::{IntoParams, ToSchema};

/// The number of streams and prefixes in a response, unless the query has a limit.
pub const DEFAULT_LIMIT: usize = 20;
/// The highest limit.
pub const MAX_LIMIT: usize = 100_000;

/// Selects the streams of a [`Top`].
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TopQuery {
    /// Count only the streams whose names start with this.
    #[param(nullable = false)]
    pub prefix: Option<String>,
    /// The most streams and the most prefixes to list. The default is 20.
    #[param(nullable = false, minimum = 1, maximum = 100000)]
    pub limit: Option<usize>,
}

impl FromStr for TopQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<TopQuery, String> {
        let mut query = TopQuery::default();
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            match &*name {
                "prefix" => query.prefix = Some(value.into_owned()),
                "limit" => {
                    let limit = value.parse().ok().filter(|limit| (1..=MAX_LIMIT).contains(limit));
                    let invalid = || format!("invalid limit `{value}`: expected 1 to {MAX_LIMIT}");
                    query.limit = Some(limit.ok_or_else(invalid)?);
                }
                other => return Err(unknown_parameter(other)),
            }
        }
        Ok(query)
    }
}

impl fmt::Display for TopQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(self.prefix.iter().map(|prefix| ("prefix", prefix)));
        query.extend_pairs(self.limit.map(|limit| ("limit", limit.to_string())));
        f.write_str(&query.finish())
    }
}

/// The busiest streams and prefixes. `headwater policy simulate` can replay it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Top {
    /// When it was collected, in milliseconds since the Unix epoch.
    pub time: u64,
    /// The time constant of the rates, which are exponential moving averages.
    pub window_seconds: u64,
    /// The sum of all selected streams, listed or not.
    pub total: TrafficSum,
    /// The nodes that have a session.
    pub nodes: Vec<TopNode>,
    /// The busiest prefixes that end in a slash. One that has the same streams as a longer one is left out.
    pub prefixes: Vec<TopPrefix>,
    /// The busiest streams, in descending order.
    pub streams: Vec<TopStream>,
    /// The nodes that did not report, so that the figures are incomplete.
    pub missing_nodes: Vec<u64>,
}

/// An amount of traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrafficRates {
    /// Appends per second.
    pub appends: f64,
    /// Appended bytes per second.
    pub bytes: f64,
    /// Long-polls and SSE responses in progress.
    pub readers: f64,
    /// Catch-up reads, long-polls with data and SSE responses begun per second.
    #[serde(default)]
    #[schema(required)]
    pub reads: f64,
    /// Bytes sent to readers per second.
    #[serde(default)]
    #[schema(required)]
    pub read_bytes: f64,
}

/// The traffic of several streams.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrafficSum {
    /// The number of streams that have traffic.
    pub streams: u64,
    /// Their total.
    pub rates: TrafficRates,
    /// The share of their appends that clients sent to a node other than the owner. Null without appends.
    pub forwarded: Option<f64>,
}

/// A node and the selected streams that it owns.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TopNode {
    /// Node id.
    pub id: u64,
    /// Placement weight.
    pub slots: u32,
    /// Labels, which are visible to policies.
    pub labels: BTreeMap<String, String>,
    /// Whether an operator requested a drain.
    pub draining: bool,
    /// The traffic of its streams.
    pub total: TrafficSum,
}

/// The streams under a prefix.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TopPrefix {
    /// The start of their names.
    pub prefix: String,
    /// The nodes that own them, ascending.
    pub owners: Vec<u64>,
    /// Their traffic.
    pub total: TrafficSum,
}

/// The traffic of one stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TopStream {
    /// Stream name.
    pub name: String,
    /// Its owner, or the target of its transfer. Null if it has none.
    pub owner: Option<u64>,
    /// All its traffic.
    pub rates: TrafficRates,
    /// The share of its appends that clients sent to a node other than the owner. Null without appends.
    pub forwarded: Option<f64>,
    /// Its traffic by the node that clients sent it to, ascending by id. Negligible shares are left out.
    pub via: Vec<Arrivals>,
}

/// The traffic that clients sent to one node, whether it served, redirected, forwarded or relayed it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Arrivals {
    /// Node id.
    pub node: u64,
    /// The traffic.
    pub rates: TrafficRates,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_survives_formatting() {
        let query = TopQuery { prefix: Some("/a%20b/&c+".to_owned()), limit: Some(MAX_LIMIT) };
        assert_eq!(query.to_string().parse(), Ok(query));
        assert_eq!("".parse(), Ok(TopQuery::default()));
    }

    #[test]
    fn a_bad_query_is_refused() {
        for query in ["limit=0", "limit=100001", "limit=x", "depth=1"] {
            assert!(query.parse::<TopQuery>().is_err(), "{query}");
        }
    }
}
