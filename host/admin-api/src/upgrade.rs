//! `/admin/upgrade`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The cluster version and the versions that the nodes support.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UpgradeStatus {
    /// The version in which the cluster stores and exchanges metadata.
    pub cluster_version: u32,
    /// The newest version that the responding node supports.
    pub latest_version: u32,
    /// All members, in ascending order.
    pub nodes: Vec<NodeVersions>,
}

/// The cluster versions that a node's running process supports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeVersions {
    /// Node id.
    pub id: u64,
    /// The oldest supported version. Null if the node is unreachable.
    #[schema(required)]
    pub min_version: Option<u32>,
    /// The newest supported version. Null if the node is unreachable.
    #[schema(required)]
    pub max_version: Option<u32>,
    /// Why the node is unreachable.
    #[schema(required)]
    pub error: Option<String>,
}

/// A finalized upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FinalizeResponse {
    /// The cluster version.
    pub cluster_version: u32,
    /// The metadata is archived in the store up to this log index, which includes the switch.
    pub archived_index: u64,
}
