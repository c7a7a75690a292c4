//! A node's report on its own health and traffic.

use headwater_node_metadata::NodeId;
use serde::{Deserialize, Serialize};

/// The response of [`PeerService::report`](crate::PeerService::report).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeReport {
    /// The node's wall clock just before it responded, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The problems that the node can see by itself.
    pub findings: Vec<Finding>,
    /// The Raft members with which it has lost contact.
    pub unreachable: Vec<NodeId>,
    /// Its request counters.
    pub traffic: TrafficCounters,
}

/// A problem of one node. It travels as text, so that later versions can add kinds without a new RPC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// A stable identifier.
    pub code: String,
    /// False for a warning.
    pub is_error: bool,
    /// What is wrong.
    pub message: String,
    /// What to do about it.
    pub remedy: String,
}

/// Cumulative request counters.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TrafficCounters {
    /// Client requests.
    pub requests: u64,
    /// Responses with a 5xx status.
    pub errors: u64,
    /// Appends stored in the current session.
    pub appends: u64,
    /// Bytes of those appends.
    pub appended_bytes: u64,
    /// Append requests by the buckets of `headwater_node_env::Histogram`.
    pub append_latency: Vec<u64>,
}

/// Why a subscription's wake failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WakeError {
    /// Cluster time, in Unix milliseconds.
    pub at_ms: u64,
    /// The cause.
    pub message: String,
}
