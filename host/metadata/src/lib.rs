//! Cluster metadata as a pure state machine: commands in, a new state and outcomes out.
//!
//! It uses no async, IO, clock, randomness or unordered iteration, so the same log produces the same state on
//! every node.
//!
//! - `model.rs`, `command.rs`, `variants.rs`: data types, commands, and the choice among their stored variants
//! - `state.rs`, `apply/`, `view.rs`: storage, rules and queries
//! - `contents.rs`, `objects.rs`: runs and checkpoints, and the data objects that hold them
//! - `erasure.rs`: the objects that may hold deleted data, and the deadline for erasing it
//! - `storage/`, `row.rs`, `runs.rs`: the large tables, whose older entries are on a disk
//! - `canonical.rs`, `names.rs`: equivalent spellings of names and prefixes
//! - `placement.rs`, `decision/`: the interface to policies, their settings and their decisions
//! - `placement_change.rs`: changes of the policy and the nodes in one step
//! - `audit.rs`: the settings in the audit trail of policies
//! - `snapshot.rs`, `digest.rs`: the snapshot format and divergence detection
//! - `version.rs`, `codec.rs`, `extension.rs`: cluster versions, their encodings and added fields
//! - `subscription/`: subscription types, commands, indexes and path matching
//! - `access.rs`: access tokens and the keys of signed URLs
//! - `defaults.rs`: the settings of new streams, by prefix
//! - `prefix_labels/`: the labels of prefixes, which policies can see
//! - `closing.rs`: close timers and close reasons
//! - `hold.rs`: prefixes whose data must be kept
//! - `tenant.rs`, `metering.rs`: usage, quotas and the totals of traffic, by prefix
//! - `flags.rs`, `labels.rs`: which `--slots` and `--label` flags apply when a node restarts
//! - `health.rs`: nodes that are set aside, and lease bounds
//! - `salt.rs`, `wal_server.rs`: keep offsets from naming other bytes in another cluster or after a database failover

#![warn(unreachable_pub)]

pub mod access;
pub mod addresses;
mod apply;
mod archive;
mod audit;
mod auto_rebalance;
mod canonical;
mod closing;
pub mod codec;
pub mod command;
mod contents;
pub mod decision;
mod defaults;
mod digest;
mod entry_hash;
pub mod erasure;
mod extension;
mod flags;
pub mod health;
mod hold;
mod label_basis;
mod labels;
pub mod least_ratio;
pub mod metering;
pub mod model;
mod names;
pub mod objects;
mod pin;
pub mod placement;
mod placement_change;
mod prefix_labels;
mod records;
mod removal;
mod retention;
mod row;
mod runs;
mod salt;
pub mod snapshot;
mod state;
pub mod storage;
mod subscription;
pub mod tenant;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(test)]
mod tests;
mod variants;
pub mod version;
mod view;
mod wal_server;
mod wal_store;

pub use apply::{MAX_COMPONENTS, MAX_CONTENT_TYPE, MAX_NAME, MAX_POLICIES};
pub use archive::ArchiveFloor;
pub use auto_rebalance::AutoRebalance;
pub use canonical::{canonical_name, canonical_prefix, has_dot_segment};
pub use closing::{
    CloseAfter, CloseOptions, CloseReason, CloseReasons, CloseTimer, MAX_CLOSE_AFTER, Renewal,
};
pub use command::*;
pub use defaults::{Defaults, DefaultsExtension, MAX_DEFAULTS};
pub use digest::{Digests, sha256};
pub use hold::{Held, Hold, MAX_HOLDS};
pub use model::*;
pub use pin::{BackupRun, Pin, PinCommand};
pub use placement::*;
pub use placement_change::{NodeSettings, PlacementBasis, PlacementChange};
pub use prefix_labels::*;
pub use records::*;
pub use runs::Runs;
pub use salt::OffsetSalt;
pub use state::{State, Totals};
pub use subscription::command::*;
pub use subscription::glob;
pub use subscription::model::*;
pub use variants::InitialOwnership;
pub use view::{Effective, View};
pub use wal_server::WalServer;
pub use wal_store::{MAX_WAL_STORE_URL, WalStore};
