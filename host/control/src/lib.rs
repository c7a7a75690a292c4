//! What a node does unasked: recovers ended sessions, hands streams over, deletes what nothing refers to.
//!
//! Nothing here is needed for safety: whatever two nodes do at the same time, the metadata log takes it once.
//!
//! - `plan.rs`: decides, from a view and the time alone; `assignment.rs`: which streams go where
//! - `execute.rs`: does it, each action in a task of its own; `rebalance.rs`: does what an operator asked for
//! - `movement.rs`: what is counted and known of moves
//! - `collect.rs`: cleans the store; `upkeep.rs`: deletes streams that are over, trims those not kept whole
//! - `health.rs`: tells the leader whether this node works; `report.rs`: tells all nodes what it carries
//! - `guard.rs`: rolls back a policy that fails too often; `shadow.rs`: asks the one that is tried

pub mod assignment;
mod collect;
mod execute;
mod guard;
mod health;
pub mod movement;
mod plan;
pub mod rebalance;
mod report;
mod shadow;
mod upkeep;

pub use collect::after as collect_after;
pub use execute::run;
pub use health::watch_store;
pub use movement::Movement;
pub use plan::{Action, Facts, plan};
pub use rebalance::Rebalance;
pub use report::{first as report_first, memory};

use headwater_env::Env;
use headwater_metadata::LockIdentity;
use headwater_node_peer::PeerClient;
use headwater_policy::Policies;
use headwater_raft::Metadata;
use headwater_store::Store;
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
    /// The shared store.
    pub store: Store,
    /// The policy runtime.
    pub policies: Arc<Policies>,
    /// RPCs to other nodes.
    pub peers: PeerClient,
    /// Progress and counters of transfers.
    pub movement: Arc<Movement>,
    /// Progress of the rebalance started on this node.
    pub rebalance: Rebalance,
}
