//! Disaster recovery tools that work on a store: restore, backup and verify.

#![warn(unreachable_pub)]

pub mod backup;
mod restore;
mod resume;
mod scan;
pub mod standby;
pub mod starts;
pub mod verify;

pub use headwater_node_raft::SURVIVOR_GRACE;
pub use restore::{Loss, Reporter, Restore, RestoreBlocked, RestoreOptions, auto};
pub use resume::find_unknown_changes;
