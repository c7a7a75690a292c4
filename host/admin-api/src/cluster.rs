//! `/admin/cluster` and `/admin/state`.

use crate::schema::{Quorum, WithoutEffect};
use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One node's view of the cluster. Available without a quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cluster {
    /// Cluster id.
    pub cluster: String,
    /// The responding node.
    pub node: u64,
    /// The Raft leader, if known.
    #[schema(required)]
    pub leader: Option<u64>,
    /// Whether the cluster has a quorum.
    #[schema(value_type = Quorum)]
    pub quorum: bool,
    /// Whether the responding node has lost contact with the quorum. `leader` and all metadata may then be out of
    /// date.
    #[serde(default)]
    pub stale: bool,
    /// Current Raft term.
    pub term: u64,
    /// Index of the last applied log entry.
    pub applied_index: u64,
    /// The metadata is archived in the store at least up to this log index. 0 if this node knows of no archive.
    pub archived_index: Option<u64>,
    /// The version in which the cluster stores and exchanges metadata.
    pub cluster_version: Option<u32>,
    /// The newest cluster version that this node supports. If it is higher, an upgrade is not finalized.
    pub latest_version: Option<u32>,
    /// Digest of the metadata. Equal on all nodes at the same index.
    pub state_digest: String,
    /// The part of the digest that covers ownership.
    pub fencing_digest: String,
    /// The part of the digest that covers placement.
    pub placement_digest: String,
    /// Result of the consistency check.
    pub standing: Consistency,
    /// Diagnosis and remedy if the node is blocked because its metadata is older than the shared store and no
    /// node with newer metadata is reachable.
    #[schema(required)]
    pub behind: Option<String>,
    /// Raft voters, in ascending order.
    pub voters: Vec<u64>,
    /// Raft learners, in ascending order.
    pub learners: Vec<u64>,
    /// Number of registered nodes.
    pub nodes: u64,
    /// Number of streams.
    pub streams: StreamCounts,
    /// Number of pending transfers.
    pub transfers: u64,
    /// Ended sessions whose WAL has not been replayed yet.
    pub recoveries: Vec<String>,
    /// The active policy.
    pub policy: PolicyStatus,
    /// The separate WAL stores that the cluster needs. Any other can be switched off.
    #[serde(default)]
    pub wal_stores: Vec<WalStoreUse>,
}

/// A separate WAL store, and what depends on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WalStoreUse {
    /// The URL that one of its sessions used.
    pub url: String,
    /// The nodes that write their WAL to it.
    pub nodes: Vec<u64>,
    /// Ended sessions whose WAL has not been replayed yet.
    pub recoveries: u64,
    /// WALs that are retained because records were lost.
    pub retained: u64,
}

string_enum! {
    /// How a node's metadata compares with that of the other nodes.
    Consistency {
        /// No divergence is known.
        Consistent = "sound",
        /// The nodes disagree about ownership and no state has a majority.
        Unresolved = "unsettled",
        /// This node's state is being replaced by the majority's.
        Diverged = "apart",
    }
}

/// Number of streams by ownership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StreamCounts {
    /// All streams.
    pub total: u64,
    /// Not assigned to a node.
    pub unplaced: u64,
    /// Assigned but not open yet.
    pub placed: u64,
    /// Open on their owner.
    pub opened: u64,
    /// Released by their last owner.
    pub closed: u64,
}

/// Status of the active policy on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyStatus {
    /// Policy name.
    pub name: String,
    /// Policy digest.
    pub digest: String,
    /// Log index of the activation.
    pub activated_index: u64,
    /// Digest of the policy that this node routes with.
    pub routing: String,
    /// Number of decisions that fell back to the built-in rule.
    pub fallbacks: u64,
    /// Why the policy is not in effect.
    #[schema(value_type = WithoutEffect)]
    pub without_effect: Option<String>,
}

/// Selects the authoritative state after a divergence without a majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KeepStateRequest {
    /// The node whose state to keep.
    pub keep: u64,
}

/// The outcome of selecting a state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeepStateResponse {
    /// The node whose state is kept.
    pub keep: u64,
    /// The outcome on each node.
    pub nodes: Vec<KeepStateNode>,
}

/// The outcome of selecting a state, on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeepStateNode {
    /// Node id.
    pub id: u64,
    /// What the node does next.
    pub does: KeepStateOutcome,
}

string_enum! {
    /// What a node does after a state was selected.
    KeepStateOutcome {
        /// It has the selected state and keeps running.
        Continues = "goes on",
        /// It exits and adopts the selected state at its next start.
        Stops = "stops",
        /// It did not respond. Repeat the request on the node whose state is kept.
        Unreachable = "not reached",
    }
}
