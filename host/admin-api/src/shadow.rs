//! `/admin/policies/shadow`.

use crate::schema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Starts shadow evaluation of a policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ShadowRequest {
    /// A digest, digest prefix or name.
    pub digest: String,
    /// The configuration, up to 64 KiB. By default that of the active policy if it has the same name, else none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
}

/// The policy under shadow evaluation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ShadowPolicy {
    /// Policy digest.
    pub digest: String,
    /// Policy name.
    pub name: String,
}

/// Confirms that shadow evaluation has stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NoShadowPolicy {
    /// Always null.
    #[schema(required, schema_with = schema::always_null)]
    pub digest: Option<String>,
}

/// Results of shadow evaluation. Without a shadow policy, `digest` is null and the other fields are absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ShadowReport {
    /// Policy digest.
    #[schema(required)]
    pub digest: Option<String>,
    /// Policy name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub name: Option<String>,
    /// The nodes whose results are included.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub nodes: Option<Vec<u64>>,
    /// Placement decisions.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub placements: Option<Tally>,
    /// Routing decisions.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub routes: Option<Tally>,
    /// Decisions that were not evaluated because the queue was full.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub skipped: Option<u64>,
    /// The differences in routing, by class of requests. The most frequent of each client come first.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub classes: Option<Vec<ShadowClass>>,
    /// Since when each of `nodes` has counted. A restart begins a new count.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub since: Option<Vec<ShadowStart>>,
}

/// One difference on a class of requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ShadowClass {
    /// `create`, `append`, `read`, `tail`, `inspect` or `delete`.
    pub operation: String,
    /// A stream name. In a merged class, a segment can end with `*`.
    pub name: String,
    /// An address, or in a merged class a network. Null if it is unknown.
    pub client: Option<String>,
    /// Its key in `differed`.
    pub kind: String,
    /// The active policy's decision.
    pub decided: String,
    /// The shadow policy's decision.
    pub candidate: String,
    /// Number of decisions.
    pub count: u64,
    /// The time since the last.
    pub age_seconds: u64,
}

/// When a node began to count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ShadowStart {
    /// Node id.
    pub node: u64,
    /// The time since then. Null if the request for the node's classes failed.
    pub age_seconds: Option<u64>,
}

/// Compares the shadow policy's decisions with the actual ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Tally {
    /// Decisions evaluated.
    pub judged: u64,
    /// Decisions that matched.
    pub agreed: u64,
    /// The rest, by what the shadow policy did instead.
    pub differed: BTreeMap<String, Differences>,
}

/// Differences of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Differences {
    /// Number of decisions.
    #[schema(minimum = 1)]
    pub count: u64,
    /// Recent examples.
    pub examples: Vec<Difference>,
}

/// A decision on which the shadow policy differed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Difference {
    /// The input.
    pub asked: String,
    /// The actual decision.
    pub decided: String,
    /// The shadow policy's decision.
    pub candidate: String,
}
