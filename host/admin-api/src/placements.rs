//! `/admin/placements`.

use crate::query;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::str::FromStr;
use utoipa::{IntoParams, ToSchema};

/// The query of `GET /admin/placements`.
#[derive(Clone, Debug, Default, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PlacementQuery {
    /// Also return the active policy's recent decisions as a scenario file.
    #[param(required = false)]
    pub scenario: bool,
}

impl FromStr for PlacementQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self { scenario: query::flag(text, "scenario")? })
    }
}

/// The placements that a node applied recently, for replay against another policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlacementHistory {
    /// Current labels by node id.
    #[schema(value_type = BTreeMap<String, BTreeMap<String, String>>)]
    pub labels: BTreeMap<u64, BTreeMap<String, String>>,
    /// Current labels by stream name. Absent if none of the streams has any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stream_labels: BTreeMap<String, BTreeMap<String, String>>,
    /// Placements, oldest first.
    pub placements: Vec<Placement>,
    /// A scenario file for `headwater policy test`. Absent unless it was requested and there is a decision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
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
