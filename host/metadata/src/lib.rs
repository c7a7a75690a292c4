//! Cluster metadata as a pure state machine: commands in, a new state and outcomes out.
//!
//! It uses no async, IO, clock, randomness or unordered iteration, so the same log produces the same state on
//! every node.
//!
//! - `model.rs`, `command.rs`: data types and commands
//! - `state.rs`, `apply/`, `view.rs`: storage, rules and queries
//! - `contents.rs`, `objects.rs`: runs and checkpoints, and the data objects that hold them
//! - `erasure.rs`: the objects that may hold deleted data, and the deadline for erasing it
//! - `storage/`, `row.rs`, `runs.rs`: the large tables, whose older entries are on a disk
//! - `canonical.rs`, `names.rs`: equivalent spellings of names and prefixes
//! - `placement.rs`, `decision/`: the interface to policies, their settings and their decisions
//! - `audit.rs`: the settings in the audit trail of policies
//! - `snapshot.rs`, `digest.rs`: the snapshot format and divergence detection
//! - `version.rs`, `codec.rs`, `extension.rs`: cluster versions, their encodings and added fields
//! - `subscription/`: subscription types, commands, indexes and path matching
//! - `access.rs`: access tokens and the keys of signed URLs
//! - `defaults.rs`: the settings of new streams, by prefix
//! - `closing.rs`: close timers and close reasons
//! - `tenant.rs`: usage and quotas, by prefix
//! - `health.rs`: nodes that are set aside, and lease bounds
//! - `salt.rs`, `wal_server.rs`: keep offsets from naming other bytes in another cluster or after a database failover

#[doc(hidden)]
pub mod access;
#[doc(hidden)]
pub mod addresses;
mod apply;
mod archive;
mod audit;
mod auto_rebalance;
mod canonical;
mod closing;
#[doc(hidden)]
pub mod codec;
pub mod command;
mod contents;
#[doc(hidden)]
pub mod decision;
mod defaults;
mod digest;
mod entry_hash;
#[doc(hidden)]
pub mod erasure;
mod extension;
pub mod health;
mod labels;
pub mod least_ratio;
pub mod model;
mod names;
#[doc(hidden)]
pub mod objects;
mod pin;
pub mod placement;
mod records;
mod removal;
mod retention;
mod row;
mod runs;
mod salt;
pub mod snapshot;
mod state;
#[doc(hidden)]
pub mod storage;
mod subscription;
pub mod tenant;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod version;
mod view;
mod wal_server;
mod wal_store;

#[doc(hidden)]
pub use apply::MAX_COMPONENTS;
pub use apply::{MAX_COMPONENT, MAX_CONTENT_TYPE, MAX_FOLLOWED, MAX_NAME, MAX_PATHS, MAX_POLICIES, WalEnds};
#[doc(hidden)]
pub use archive::ArchiveFloor;
#[doc(hidden)]
pub use audit::AuditedSettings;
#[doc(hidden)]
pub use auto_rebalance::AutoRebalance;
#[doc(hidden)]
pub use canonical::{canonical_name, canonical_prefix, has_dot_segment};
#[doc(hidden)]
pub use closing::{CloseAfter, CloseOptions, CloseReasons, CloseTimer, CommitExtension, Renewal};
pub use closing::{CloseReason, MAX_CLOSE_AFTER};
pub use command::*;
#[doc(hidden)]
pub use defaults::{Defaults, DefaultsExtension};
pub use digest::{Digests, sha256};
pub use model::*;
pub use pin::{Pin, PinCommand};
pub use placement::*;
pub use records::*;
pub use runs::Runs;
pub use state::{State, Totals};
pub use subscription::command::*;
pub use subscription::glob;
pub use subscription::model::*;
pub use view::{Assigned, Effective, View};
#[doc(hidden)]
pub use {
    salt::OffsetSalt,
    wal_server::WalServer,
    wal_store::{MAX_WAL_STORE_URL, WalStore},
};
