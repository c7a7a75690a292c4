//! A node's background control loops: session recovery, stream transfers and garbage collection.
//!
//! Safety does not depend on them. If two nodes act concurrently, the metadata log applies the change once.
//!
//! - `plan`, `planner`, `assignment`: pure decisions
//! - `execute`, `recovery`, `drain`, `rebalance`, `auto_rebalance`: run planned actions and transfers
//! - `evaluate`, `recheck`, `violations`: call the policy, revisit its decisions and find misplaced streams
//! - `preview`, `figures`: try a policy or labels that are not active, and measure the result
//! - `movement`: transfer proposals, progress and counters
//! - `gc`, `orphans`, `pins`, `maintenance`: garbage collection, backup pins, expiry and retention
//! - `erasure`: removes deleted data from the stores by a deadline
//! - `prune`: drops recovered sessions from the metadata
//! - `store_monitor`, `report`: store health and load reports
//! - `routes`: combines the nodes' routing decisions
//! - `rollback`, `shadow`: automatic policy rollback and shadow evaluation

#![warn(unreachable_pub)]

pub mod assignment;
mod auto_rebalance;
mod drain;
mod erasure;
mod evaluate;
mod execute;
pub mod figures;
mod gc;
mod maintenance;
pub mod movement;
mod orphans;
mod pins;
mod plan;
pub mod planner;
pub mod preview;
mod prune;
pub mod rebalance;
mod recheck;
mod recovery;
mod report;
mod rollback;
pub mod routes;
mod shadow;
mod store_monitor;
mod violations;

pub use erasure::Erasures;
pub(crate) use evaluate::EvaluateError;
pub use execute::run;
pub use gc::CollectionOutages;
pub use movement::Movement;
pub use orphans::after as collect_after;
pub use plan::{Action, Facts, plan};
pub use rebalance::Rebalance;
pub use report::{first as report_first, memory, used_memory};
pub use store_monitor::watch_store;

use headwater_node_env::Env;
use headwater_node_metadata::LockIdentity;
use headwater_node_peer::PeerClient;
use headwater_node_policy::Policies;
use headwater_node_raft::Metadata;
use headwater_node_store::Stores;
use headwater_node_stream::Deleter;
use std::sync::Arc;

/// The dependencies of the control loops.
pub struct Controller {
    /// Maximum number of open streams on this node.
    pub max_open: usize,
    /// Identity of the data directory lock.
    pub lock: LockIdentity,
    /// Clock, network and disk.
    pub env: Env,
    /// The replicated metadata.
    pub metadata: Metadata,
    /// The shared store and the WAL store.
    pub stores: Stores,
    /// Guards deletions from them.
    pub deleter: Deleter,
    /// The policy runtime.
    pub policies: Arc<Policies>,
    /// RPCs to other nodes.
    pub peers: PeerClient,
    /// Progress and counters of transfers.
    pub movement: Arc<Movement>,
    /// Progress of the rebalance started on this node.
    pub rebalance: Rebalance,
    /// Progress of erasures.
    pub erasures: Arc<Erasures>,
    /// Failures of garbage collection.
    pub collection: Arc<CollectionOutages>,
}
