//! Commands that access a store directly, to back it up, verify it or restore a cluster from it.

pub mod backup;
pub mod restore;
mod store;
pub mod verify;
