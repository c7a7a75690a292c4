//! `/admin/explain`.

use crate::query::unknown_parameter;
use crate::routes::RouteDecision;
use crate::streams::Stream;
use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use url::form_urlencoded;
use utoipa::{IntoParams, ToSchema};

/// Why a stream is where it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    /// The stream, with its owner and any pending transfer.
    pub stream: Stream,
    /// The labels that it has from its prefixes.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The decision behind its current owner or refusal. Null if none is recorded.
    pub chosen: Option<PlacementEvent>,
    /// Up to 5 recent decisions, oldest first.
    pub history: Vec<PlacementEvent>,
    /// What the active policy would decide now. Null while this node compiles it.
    pub now: Option<PlacementDecision>,
    /// Why the active policy forbids the current owner, if it does.
    pub violation: Option<String>,
    /// The group that the active policy keeps it with, if any.
    #[serde(default)]
    pub group: Option<StreamGroup>,
    /// Whether the stream could be on the node that the query names. Null if it names none.
    #[serde(default)]
    pub node: Option<NodeExplanation>,
    /// What routing rejected in the last hour, in the classes of requests that have this name. Up to 20.
    #[serde(default)]
    pub rejections: Vec<RouteDecision>,
}

/// Why a stream could or could not be on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeExplanation {
    /// Node id.
    pub id: u64,
    /// The answer.
    pub verdict: NodeVerdict,
    /// Why the node is no candidate, or else the policy's reason, if it gave one.
    pub reason: Option<String>,
}

string_enum! {
    /// What happens when a stream is offered one node alone.
    NodeVerdict {
        /// The node accepts no streams, so the policy is not asked.
        NoCandidate = "no-candidate",
        /// The policy accepts the node.
        Permitted = "permitted",
        /// The policy refuses the node.
        Refused = "refused",
        /// The policy fails, so its failure mode decides.
        Failed = "failed",
    }
}

/// Streams that a policy keeps on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StreamGroup {
    /// The start of their names.
    pub prefix: String,
    /// How many are placed or open.
    pub streams: u64,
    /// The node that has most of those.
    pub home: Option<u64>,
}

/// A recorded placement, transfer or refusal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlacementEvent {
    /// Log index.
    pub index: u64,
    /// Milliseconds since 1970, by the proposer's clock.
    pub at_ms: u64,
    /// The previous owner.
    pub from: Option<u64>,
    /// The decision.
    pub decision: PlacementDecision,
}

/// A choice of owner, or a refusal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlacementDecision {
    /// The chosen node. Null for a refusal.
    pub node: Option<u64>,
    /// Why a decision was needed.
    pub trigger: PlacementTrigger,
    /// Who decided.
    pub by: Decider,
    /// The reason, if one was given.
    pub reason: Option<String>,
    /// Name of the policy that was active.
    pub policy: String,
    /// The version that it declares. Null for the native rule or a removed policy.
    pub version: Option<String>,
    /// Its digest.
    pub digest: String,
    /// Log index of its activation, which identifies the configuration.
    pub activated_index: u64,
}

string_enum! {
    /// Why a stream needed a decision.
    PlacementTrigger {
        /// It never had an owner.
        FirstUse = "first-use",
        /// Its owner failed.
        Failover = "failover",
        /// It was released and is needed again.
        Revival = "revival",
        /// Its owner was draining.
        Drain = "drain",
        /// Its owner was shutting down.
        Shutdown = "shutdown",
        /// A rebalance, or a recheck after a policy or label change.
        Rebalance = "rebalance",
        /// An operator transferred it.
        Manual = "manual",
        /// An operator transferred it without the policy's permission.
        Forced = "forced",
    }
}

string_enum! {
    /// The origin of a decision.
    Decider {
        /// The active policy.
        Policy = "policy",
        /// The native rule, because there was no policy, it had no preference or it failed.
        Native = "native",
        /// An operator.
        Operator = "operator",
        /// The node that received the request, because it had no other candidate or could not reach the chosen one.
        Receiver = "receiver",
    }
}

/// A decision as a test case.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DecisionScenario {
    /// The decision.
    pub event: PlacementEvent,
    /// A scenario file for `headwater policy test`.
    pub scenario: String,
    /// Whether it has the policy's exact input. Otherwise it has the nodes and configuration of that time.
    pub exact: bool,
}

/// Selects a stream to explain.
#[derive(Clone, Debug, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ExplainQuery {
    /// Stream name, with its leading slash.
    pub stream: String,
    /// Also explain whether the stream could be on this node.
    pub node: Option<u64>,
}

impl FromStr for ExplainQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (stream, node) = parse_query(text, "node", "a node id")?;
        Ok(Self { stream, node })
    }
}

impl fmt::Display for ExplainQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_query(&self.stream, "node", self.node))
    }
}

/// Selects a decision.
#[derive(Clone, Debug, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct DecisionQuery {
    /// Stream name, with its leading slash.
    pub stream: String,
    /// Log index of a decision in the stream's history. Defaults to the latest.
    pub index: Option<u64>,
}

impl FromStr for DecisionQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (stream, index) = parse_query(text, "index", "a log index")?;
        Ok(Self { stream, index })
    }
}

impl fmt::Display for DecisionQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_query(&self.stream, "index", self.index))
    }
}

/// Parses `stream` and the optional number `name`.
fn parse_query(text: &str, name: &str, expected: &str) -> Result<(String, Option<u64>), String> {
    let mut stream = None;
    let mut number = None;
    for (key, value) in form_urlencoded::parse(text.as_bytes()) {
        if key == "stream" {
            stream = Some(value.into_owned());
        } else if key == name {
            number = Some(value.parse().map_err(|_| format!("invalid `{name}`: expected {expected}"))?);
        } else {
            return Err(unknown_parameter(&key));
        }
    }
    Ok((stream.ok_or("missing query parameter: add ?stream=/NAME")?, number))
}

fn format_query(stream: &str, name: &str, number: Option<u64>) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.append_pair("stream", stream);
    query.extend_pairs(number.map(|number| (name, number.to_string())));
    query.finish()
}
