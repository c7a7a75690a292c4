//! Disaster recovery tools that work on a store: restore, backup and verify.

pub mod backup;
mod restore;
mod scan;
pub mod verify;

pub use restore::{Loss, Restore, RestoreOptions};
