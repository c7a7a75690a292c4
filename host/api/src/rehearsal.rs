//! `/admin/policies/{policy}/rehearse`.

use crate::policies::FailureMode;
use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The settings to rehearse. They default as in an activation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RehearsalRequest {
    /// The configuration, up to 64 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
    /// What happens when the policy fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub on_failure: Option<FailureMode>,
}

/// What a policy would break that works under the active one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Rehearsal {
    /// Policy digest.
    pub digest: String,
    /// Whether there are no regressions.
    pub passed: bool,
    /// The verdict in one sentence.
    pub summary: String,
    /// The name, version and digest prefix of the active policy.
    pub active: String,
    /// The number of stream names that were tried.
    pub streams: u64,
    /// The number of requests that were tried.
    pub requests: u64,
    /// What would stop working, by kind.
    pub regressions: Vec<Regression>,
    /// Likely causes of the regressions.
    pub causes: Vec<String>,
    /// The policy's warnings about its configuration. They do not fail a rehearsal.
    pub warnings: Vec<String>,
    /// What could not be tried, and why.
    pub gaps: Vec<String>,
}

/// Streams or requests that would stop working in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Regression {
    /// What would happen.
    pub kind: RegressionKind,
    /// Their number among those that were tried.
    pub count: u64,
    /// Up to 6 of them, and up to 3 for one reason.
    pub examples: Vec<RegressionExample>,
}

/// A stream or request that would stop working.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegressionExample {
    /// A description of it.
    pub input: String,
    /// The policy's reason, or the message of its failure.
    pub reason: String,
}

string_enum! {
    /// How a stream or request would stop working.
    RegressionKind {
        /// The policy refuses to place the stream.
        Refused = "refused",
        /// The policy fails to place the stream.
        PlacementFailed = "placement-failed",
        /// The policy rejects the request.
        Rejected = "rejected",
        /// The policy fails to route the request.
        RouteFailed = "route-failed",
    }
}
