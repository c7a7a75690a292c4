//! Commands that access a store directly, to back it up, verify it or restore a cluster from it.

pub(crate) mod backup;
pub(crate) mod restore;
mod store;
pub(crate) mod verify;
