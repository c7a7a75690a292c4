//! The metadata archive: snapshots and committed log entries in the shared store, from which a cluster can be
//! restored. The contract is in `docs/design/archive.md`.
//!
//! - `segment`, `objects`: the format and the keys
//! - `parts`: snapshots of any size, which backups use too
//! - `archiver`, `writer`, `prune`: a node's background work
//! - `recent`: the newest entries, in a separate WAL store
//! - `replay`, `fence`: reading an archive and ending it

mod archiver;
mod error;
mod fence;
mod objects;
pub mod parts;
mod prune;
mod recent;
mod replay;
mod segment;
#[cfg(test)]
mod tests;
mod writer;

pub use archiver::archiver;
pub use error::ArchiveError;
pub use objects::Archive;
pub use recent::{Extended, log_recent};
pub use replay::{Loaded, load};

use headwater_raft::ClusterId;
use headwater_store::{Store, StoreError};

/// The Raft cluster id of the store's latest generation, or `None` if the store holds no cluster.
pub async fn current_cluster(store: &Store) -> Result<Option<ClusterId>, StoreError> {
    Ok(store.generation().await?.map(|generation| ClusterId(generation.cluster)))
}
