//! `/admin/policies/{policy}/preview`.

use crate::rebalance::PlannedTransfer;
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Preview {
    /// Policy digest.
    pub digest: String,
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
    /// Streams that would have to leave their node but have no permitted target.
    pub blocked: u64,
    /// Streams on which the policy failed.
    pub failures: u64,
    /// The reason of the first refusal and the message of the first failure, if any.
    pub problems: Vec<String>,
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
