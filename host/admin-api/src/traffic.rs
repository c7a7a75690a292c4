//! `/admin/traffic`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The request counters of all nodes. Subtract two responses to get rates. Available without a quorum.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Traffic {
    /// Upper bounds of the latency buckets in seconds, ascending. One more bucket has no bound.
    pub latency_bounds: Vec<f64>,
    /// The nodes that responded.
    pub nodes: Vec<NodeTraffic>,
    /// The nodes that did not.
    pub missing_nodes: Vec<u64>,
}

/// The counters of one node. They can reset, for example at a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeTraffic {
    /// Node id.
    pub id: u64,
    /// When the counters were read, in milliseconds since the Unix epoch by the node's clock.
    pub time: u64,
    /// Client requests, including redirected ones.
    pub requests: u64,
    /// Responses with a 5xx status.
    pub errors: u64,
    /// Appends that this node stored.
    pub appends: u64,
    /// Bytes of those appends.
    pub appended_bytes: u64,
    /// Append requests that this node served, by latency bucket. The buckets are not cumulative.
    pub append_latency: Vec<u64>,
}

/// Earlier request counters of the nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrafficHistory {
    /// Upper bounds of the latency buckets in seconds, ascending. One more bucket has no bound.
    pub latency_bounds: Vec<f64>,
    /// One every 5 s for up to 15 minutes, oldest first.
    pub readings: Vec<TrafficReading>,
    /// The nodes that did not respond.
    pub missing_nodes: Vec<u64>,
}

/// The counters of the nodes at about the same time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrafficReading {
    /// How many seconds ago that was.
    pub age: u64,
    /// The nodes that were running. Their times are by the clock of the responding node.
    pub nodes: Vec<NodeTraffic>,
}
