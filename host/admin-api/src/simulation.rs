//! `/admin/policies/{policy}/simulate`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Simulates placing new streams on the current nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SimulationRequest {
    /// Number of streams.
    #[schema(maximum = 10000)]
    pub streams: u64,
    /// Name template. `{n}` is the number of the stream and `{tenant}` that of its tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(default = "/tenant-{tenant}/stream-{n}")]
    pub names: Option<String>,
    /// Number of tenants.
    pub tenants: u64,
    /// The node that receives all requests. By default they are spread over the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proposer: Option<u64>,
    /// The configuration, up to 64 KiB. By default that of the active policy if it has the same name, else none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
}

impl SimulationRequest {
    /// Upper limit of `streams`. Each stream costs two policy calls.
    pub const MAX_STREAMS: u64 = 10_000;
}

impl Default for SimulationRequest {
    fn default() -> Self {
        Self { streams: 1000, names: None, tenants: 10, proposer: None, config: None }
    }
}

/// Where a policy would place new streams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Simulation {
    /// Policy digest.
    pub digest: String,
    /// Number of simulated streams.
    pub streams: u64,
    /// The registered nodes.
    pub nodes: Vec<SimulatedNode>,
    /// Streams that could not be placed.
    pub unplaced: u64,
    /// Decisions that fell back to the built-in rule, by cause.
    pub fallbacks: BTreeMap<String, u64>,
    /// The reason of the first refusal and the message of the first failure, if any.
    #[serde(default)]
    pub problems: Vec<String>,
}

/// One node's share of a simulation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SimulatedNode {
    /// Node id.
    pub id: u64,
    /// Placement weight.
    pub slots: u32,
    /// Whether the node is draining or stopping.
    pub draining: bool,
    /// Streams that it has now.
    pub assigned: u64,
    /// Simulated streams that it would receive.
    pub gets: u64,
}
