//! `/admin/placements`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The placements that a node applied recently, for replay against another policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlacementHistory {
    /// Current labels by node id.
    #[schema(value_type = BTreeMap<String, BTreeMap<String, String>>)]
    pub labels: BTreeMap<u64, BTreeMap<String, String>>,
    /// Placements, oldest first.
    pub placements: Vec<Placement>,
}

/// One placement decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Placement {
    /// Stream id.
    pub id: u64,
    /// Stream name.
    pub stream: String,
    /// Content type of the stream.
    pub content_type: String,
    /// The node that received the request.
    pub proposer: u64,
    /// The chosen node.
    pub owner: u64,
    /// Digest of the policy that chose it. Null for the built-in rule.
    #[schema(required)]
    pub policy: Option<String>,
    /// Id, slots and assigned streams of each candidate node.
    pub candidates: Vec<(u64, u32, u64)>,
}
