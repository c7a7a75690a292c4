//! Replicated metadata on openraft: local log, vote and snapshots, exactly-once proposals and linearizable
//! reads.
//!
//! No openraft type leaves this crate. Start with the handle in `metadata.rs`.
//!
//! - `log`: the part of that handle that other crates' tests replace
//! - `propose/`, `barrier`: writes and linearizable reads
//! - `log_store/`, `purge`: the log on disk and its compaction
//! - `state_machine/`: apply, views and snapshots
//! - `liveness/`, `quorum`: heartbeats, leases, eviction and unreachable voters
//! - `health/`: probes between nodes, fast failover and setting nodes aside
//! - `consistency/`: divergence detection and repair
//! - `peer/`, `membership/`, `removal`, `timing`: messages, voters and learners, Raft timeouts
//! - `archive`, `restore`: the interfaces to the archiver and to `headwater restore`
//! - `dir`, `wire`, `stored`: the data directory and byte formats
//! - `upgrade/`: cluster versions
//! - `settings`, `callbacks`, `error`, `status`, `counters`: the types of the interface

#![warn(unreachable_pub)]

mod archive;
mod barrier;
mod callbacks;
mod consistency;
mod core;
mod counters;
mod dir;
mod disk_use;
mod error;
mod fatal;
mod health;
mod liveness;
mod log;
mod log_store;
mod membership;
mod metadata;
mod peer;
mod propose;
mod purge;
mod quorum;
mod removal;
mod restore;
mod settings;
mod single_node;
mod state_machine;
mod status;
mod stored;
mod timing;
mod types;
mod upgrade;
mod wire;

pub use archive::{ArchiveSource, CommittedEntries, NotArchived, RecentSource};
pub use callbacks::Callbacks;
pub use consistency::ConsistencyStatus;
pub use consistency::keep::{KeepError, KeepStateAction};
pub use counters::{CounterSnapshot, Counters};
pub use dir::{DataDir, Member};
pub use error::*;
pub use headwater_node_transport::{BoxError, ClusterId, Peer};
pub use health::{
    LinkProblem, StoreSample, disk_stall, is_cut_off, link_problems, report_store, wants_store_samples,
};
pub use liveness::{Lease, STORE_FAILS, StoreHealth};
pub use log::Log;
pub use membership::{LostVoters, MAX_RESTART_GRACE, PendingVote};
pub use metadata::Metadata;
pub use peer::reach::{Obstacle, obstacle, wait_for_peers};
pub use propose::{as_request, in_request};
pub use quorum::{LAST_RESORT, LAST_RESORT_DELAY, NoQuorum};
pub use removal::NODE_REMOVED;
pub use restore::{PeerProbe, probe_peer};
pub use settings::{Settings, raft_heartbeat};
pub use single_node::SURVIVOR_GRACE;
pub use state_machine::space::{FetchError, space_to_replace};
pub use status::Status;
pub use upgrade::{
    finalize::FinalizeError,
    status::{NodeVersions, UpgradeStatus, VersionRange},
};
