//! `/admin/rebalance`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Starts a rebalance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RebalanceRequest {
    /// Return the plan without running it.
    #[serde(default)]
    #[schema(default = false)]
    pub dry_run: bool,
    /// The `id` of a dry run's plan. Run exactly that plan, or respond with 409 if it is out of date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
}

/// The transfers of a rebalance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Moves)]
pub struct RebalancePlan {
    /// Identifies the transfers, and the policy and the nodes for which they were planned.
    #[serde(default)]
    pub id: String,
    /// Total number of transfers.
    pub planned: u64,
    /// The first 1,000 transfers.
    pub moves: Vec<PlannedTransfer>,
    /// Streams that must leave their node but have no permitted target.
    #[serde(default)]
    pub blocked: u64,
    /// Whether this was a dry run.
    pub dry_run: bool,
}

/// One transfer of a rebalance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Move)]
pub struct PlannedTransfer {
    /// Stream name.
    pub stream: String,
    /// Source node.
    pub from: u64,
    /// Target node.
    pub to: u64,
    /// Why the target was chosen, if the policy says.
    pub reason: Option<String>,
}

/// Progress of the last rebalance started on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RebalanceProgress {
    /// Whether it is still running.
    pub running: bool,
    /// Planned transfers.
    pub planned: u64,
    /// Completed transfers.
    pub done: u64,
    /// Failed transfers by reason.
    pub failed: BTreeMap<String, u64>,
}
