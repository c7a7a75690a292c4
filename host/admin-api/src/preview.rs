//! `/admin/policies/{policy}/preview`.

use crate::outages::Outage;
use crate::rebalance::PlannedTransfer;
use crate::rehearsal::Rehearsal;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Previews activating a policy and then rebalancing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PreviewRequest {
    /// The configuration, up to 64 KiB. By default that of the active policy if it has the same name, else none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
}

/// Where the existing streams are, and where a rebalance with the policy would put them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Preview {
    /// Policy digest.
    pub digest: String,
    /// The first step of a rehearsal. Null if the policy is active with this configuration.
    pub rehearsal: Option<Rehearsal>,
    /// The outages of that step. They are also tried if the policy is active.
    #[serde(default)]
    pub outages: Vec<Outage>,
    /// Streams that are assigned to a node.
    pub streams: u64,
    /// Streams that were evaluated. If this is less than `streams`, all counts below are those of a sample.
    pub evaluated: u64,
    /// The most common first path segments, such as `/acme/`, largest first. At most 8.
    pub groups: Vec<String>,
    /// The registered nodes.
    pub nodes: Vec<PreviewNode>,
    /// Streams that would move.
    pub moves: u64,
    /// The first 20 of those transfers.
    pub examples: Vec<PlannedTransfer>,
    /// Streams that would be on a node which the policy forbids, until they are moved or released.
    #[serde(default)]
    pub forbidden: u64,
    /// The first 20 of those.
    #[serde(default)]
    pub forbidden_examples: Vec<ForbiddenStream>,
    /// Streams that would have to leave their node but have no permitted target.
    pub blocked: u64,
    /// Streams on which the policy failed.
    pub failures: u64,
    /// The reason of the first refusal, the message of the first failure and a node whose traffic is missing, if any.
    pub problems: Vec<String>,
    /// The policy's warnings about its configuration on the current nodes.
    pub warnings: Vec<String>,
    /// The figures now.
    pub before: Figures,
    /// The figures after the rebalance, under the same traffic.
    pub after: Figures,
}

/// A stream on a node that a policy forbids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ForbiddenStream {
    /// Stream name.
    pub stream: String,
    /// Its node.
    pub node: u64,
    /// The policy's reason.
    pub reason: String,
}

/// How good a placement is, and what it took.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = PlacementFigures)]
pub struct Figures {
    /// How far the highest load per slot is above the mean of the nodes that accept streams: 0 is even, and 1 is
    /// twice the mean. Without appends, the load is the number of streams.
    pub imbalance: f64,
    /// The share of appends that clients send to a node other than the owner. Null without appends.
    pub forwarded: Option<f64>,
    /// The changes of owner that lead to this placement.
    pub moves: u64,
}

/// One node's streams in a preview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PreviewNode {
    /// Node id.
    pub id: u64,
    /// Placement weight.
    pub slots: u32,
    /// Its streams now: one count for each of `groups`, then one for all other streams.
    pub before: Vec<u64>,
    /// Its streams after the rebalance, in the same order.
    pub after: Vec<u64>,
}
