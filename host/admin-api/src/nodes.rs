//! `/admin/nodes`.

use crate::string_enum::string_enum;
use crate::{query, schema};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use utoipa::{IntoParams, ToSchema};

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Node {
    /// Node id.
    pub id: u64,
    /// Epoch of its latest session.
    pub epoch: u64,
    /// Advertised client URL. Null without a session.
    #[schema(required)]
    pub address: Option<String>,
    /// Client URLs by name, which a routing policy can redirect to.
    #[serde(default)]
    pub named_addresses: BTreeMap<String, String>,
    /// Placement weight.
    pub slots: u32,
    /// The `--slots` of its process, or else of its last one. Null if that is unknown.
    pub own_slots: Option<u32>,
    /// Labels, which are visible to policies.
    pub labels: BTreeMap<String, String>,
    /// The `--label` flags of its process, or else of its last one. Null if they are unknown.
    pub own_labels: Option<BTreeMap<String, String>>,
    /// Whether an operator requested a drain.
    pub draining: bool,
    /// Membership state.
    pub state: NodeState,
    /// Whether the responding node has lost contact with the quorum, so that this entry may be out of date.
    #[serde(default)]
    pub stale: bool,
    /// Whether it is evicted, recovered and no longer a Raft member. It may still return.
    #[serde(default)]
    pub departed: bool,
    /// Number of streams assigned to the node.
    pub assigned: u64,
    /// Assigned streams that are not open yet.
    pub placed: u64,
    /// Assigned streams that are open.
    pub opened: u64,
    /// The latest load report.
    #[schema(required)]
    pub load: Option<Load>,
    /// Null unless the node is draining, stopping or set aside as unfit.
    #[schema(required)]
    pub drain: Option<Drain>,
    /// URL of the separate store that holds its WAL. Null if that is the shared store, or without a session.
    pub wal_store: Option<String>,
    /// Version of its binary. Null without a session, or if the node has not responded.
    pub version: Option<String>,
    /// Null unless the cluster has set the node aside.
    pub set_aside: Option<SetAside>,
}

/// Why the cluster keeps streams away from a node. The node returns by itself after a period without faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetAside {
    /// What happens to its streams.
    pub grade: SetAsideGrade,
    /// `broken_link`, `unreachable`, `slow_store`, `failing_store`, `lagging_log`, `stalled_disk` or `crashing`. Later
    /// versions may add more.
    pub evidence: String,
    /// The evidence in words.
    pub message: String,
    /// When it was set aside, in milliseconds since the Unix epoch.
    pub since: u64,
}

string_enum! {
    /// What happens to the streams of a node that is set aside.
    SetAsideGrade {
        /// It gets no new streams.
        Doubtful = "doubtful",
        /// It also hands its streams over.
        Unfit = "unfit",
    }
}

string_enum! {
    /// Membership state of a node.
    NodeState {
        /// It has a session.
        Registered = "registered",
        /// Its streams are being transferred to other nodes.
        Draining = "draining",
        /// It is shutting down.
        Stopping = "stopping",
        /// It is missing heartbeats. Only the leader's node list reports this.
        Unresponsive = "silent",
        /// It has no session.
        Evicted = "evicted",
        /// An operator removed it. It cannot join until it is readmitted.
        Removed = "removed",
    }
}

/// The load that a node reported within the last few seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Load {
    /// Appends per second.
    pub appends: u64,
    /// Bytes per second.
    pub bytes: u64,
    /// Open streams.
    pub open: u64,
    /// Resident memory in bytes.
    pub memory: u64,
    /// Streams placed on the node since the report.
    pub placed_since: u64,
}

/// Progress of a drain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Drain {
    /// Whether no streams remain.
    pub done: bool,
    /// Streams that remain.
    pub left: u64,
    /// Streams that have left the node.
    pub moved: u64,
    /// Streams with a pending transfer.
    pub moving: u64,
    /// Streams that cannot be transferred until the WAL of an ended session is replayed.
    pub recovering: u64,
    /// Blocked streams by reason.
    pub cannot_move: Vec<BlockedStreams>,
}

/// Streams that cannot be transferred for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockedStreams {
    /// The reason.
    pub reason: String,
    /// Number of streams.
    pub streams: u64,
}

/// Changes a node. Omitted fields keep their value; at least one is required.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateNodeRequest {
    /// Placement weight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<u32>,
    /// Replaces all labels.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(schema_with = schema::labels)]
    pub labels: Option<BTreeMap<String, String>>,
    /// Starts or cancels a drain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub draining: Option<bool>,
}

/// Query of `DELETE /admin/nodes/{node}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct EvictQuery {
    /// Fail with 409 if the node is reachable.
    #[param(required = false, default = false)]
    pub if_silent: bool,
}

impl FromStr for EvictQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self { if_silent: query::flag(text, "if_silent")? })
    }
}

impl fmt::Display for EvictQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "if_silent={}", self.if_silent)
    }
}

/// The session that an eviction ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Eviction {
    /// Node id.
    pub id: u64,
    /// Epoch of the session.
    pub epoch: u64,
    /// Always `evicted`.
    #[schema(schema_with = always_evicted)]
    pub state: NodeState,
}

fn always_evicted() -> utoipa::openapi::ObjectBuilder {
    schema::one_of_strings(&[NodeState::Evicted.as_str()])
}
