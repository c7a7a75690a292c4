//! `/admin/policy-routes`.

use crate::query::{distinct_parameters, unknown_parameter};
use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use utoipa::{IntoParams, ToSchema};

/// Limits the list of decisions.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RoutesQuery {
    /// List at most this many decisions. By default, all are listed.
    pub limit: Option<usize>,
}

impl FromStr for RoutesQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parameters = distinct_parameters(text)?;
        let limit = parameters.remove("limit").map(|limit| limit.parse()).transpose();
        let limit = limit.map_err(|_| "invalid `limit`: expected a whole number")?;
        match parameters.keys().next() {
            Some(name) => Err(unknown_parameter(name)),
            None => Ok(RoutesQuery { limit }),
        }
    }
}

/// What routing has done with the cluster's requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyRoutes {
    /// Rejections come first. In each part, those of the active policy come first, and then the most frequent.
    pub decisions: Vec<RouteDecision>,
    /// The number of decisions without a `limit`.
    pub total: u64,
    /// The reported routes that apply to no recorded request, and to no part of a merged class.
    pub unmatched_rules: Vec<UnmatchedRule>,
    /// Why requests may be missing, such as a node that has just restarted.
    pub caveats: Vec<String>,
}

/// One decision on a class of requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RouteDecision {
    /// `create`, `append`, `read`, `tail`, `inspect` or `delete`.
    pub operation: String,
    /// A stream name. In a merged class, a segment can end with `*`.
    pub name: String,
    /// An address, or in a merged class a network. Null if it is unknown.
    pub client: Option<String>,
    /// Whether the class stands for several names or addresses.
    pub merged: bool,
    /// What the node did.
    pub action: RouteAction,
    /// The status of a rejection.
    pub status: Option<u16>,
    /// The reason of a rejection, or the named address of a redirect.
    pub reason: Option<String>,
    /// How often a node decided so. A forwarded request is routed on two nodes.
    pub count: u64,
    /// The time since the last.
    pub age_seconds: Option<u64>,
    /// Whether the last was made since the active policy was activated.
    pub current: bool,
    /// The line of the route that made a current decision, if the policy reports one that applies.
    pub rule_line: Option<u64>,
    /// The nodes that decided so.
    pub nodes: Vec<u64>,
    /// One of the requests.
    pub example: String,
    /// For a rejection in a merged class, up to 3 of the names or clients that got it. Others may not have.
    #[serde(default)]
    pub rejected: Vec<String>,
}

string_enum! {
    /// A routing decision.
    RouteAction {
        /// The client got an error.
        Reject = "reject",
        /// The node that received the request served it.
        Serve = "serve",
        /// It was forwarded to another node.
        Forward = "forward",
        /// It was redirected.
        Redirect = "redirect",
        /// Not reported any more.
        Admit = "admit",
    }
}

/// A route that the policy reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnmatchedRule {
    /// Where it starts in the configuration.
    pub line: u64,
    /// Its prefix or pattern.
    pub path: String,
}

impl RouteDecision {
    /// Such as `reject 403: internal clients only (route on line 5)`.
    pub fn outcome(&self) -> String {
        let details = match (self.status, &self.reason) {
            (Some(status), Some(reason)) => format!(" {status}: {reason}"),
            (None, Some(address)) => format!(" to {address}"),
            (_, None) => String::new(),
        };
        let origin = match self.rule_line {
            Some(line) => format!(" (route on line {line})"),
            None if self.current => String::new(),
            None => " (before the last activation)".to_owned(),
        };
        let examples = match self.rejected.join(", ").as_str() {
            "" => String::new(),
            rejected => format!(", for example {rejected}"),
        };
        format!("{}{details}{origin}{examples}", self.action)
    }
}

impl fmt::Display for RouteDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let requests = describe_requests(&self.operation, &self.name, self.client.as_deref());
        write!(f, "{requests}, last seen {}: {}", last_seen(self.age_seconds), self.outcome())
    }
}

/// Such as `appends to /billing/ from 10.2.0.0/24`.
pub fn describe_requests(operation: &str, name: &str, client: Option<&str>) -> String {
    format!("{} {name} from {}", describe_operation(operation), client.unwrap_or("an unknown address"))
}

/// Such as `appends to`.
pub fn describe_operation(operation: &str) -> String {
    match operation {
        "append" => "appends to".to_owned(),
        "tail" => "live reads of".to_owned(),
        "inspect" => "inspections of".to_owned(),
        other => format!("{other}s of"),
    }
}

/// Such as `40 minutes ago`. A request of unknown age is recent.
pub fn last_seen(age_seconds: Option<u64>) -> String {
    match age_seconds {
        Some(seconds) => format!("{} ago", rough_duration(seconds)),
        None => "in the last hour".to_owned(),
    }
}

/// Rounds down to one unit, such as `40 minutes`.
pub fn rough_duration(seconds: u64) -> String {
    let (count, unit) = match seconds {
        0..60 => (seconds, "second"),
        60..7200 => (seconds / 60, "minute"),
        7200..172_800 => (seconds / 3600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}
