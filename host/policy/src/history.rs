//! The export of recent placements, for replay against another policy. `decisions.rs` records them.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A cluster's recent placements and node labels. This is the export format that `simulate/replay.rs` reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The current labels of each node, by id.
    pub labels: BTreeMap<u64, BTreeMap<String, String>>,
    /// The current labels of the streams that have any, by name.
    #[serde(default)]
    pub stream_labels: BTreeMap<String, BTreeMap<String, String>>,
    /// The placements, oldest first.
    pub placements: Vec<PlacementRecord>,
}

/// One placement and its candidates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementRecord {
    /// Id of the stream.
    pub id: u64,
    /// Its name.
    pub stream: String,
    /// Its content type.
    pub content_type: String,
    /// The node that received the request.
    pub proposer: u64,
    /// The chosen owner.
    pub owner: u64,
    /// Digest of the policy that chose it, or `None` for the built-in rule.
    #[serde(default)]
    pub policy: Option<String>,
    /// Id, slots and streams of each candidate.
    pub candidates: Vec<(u64, u32, u64)>,
}
