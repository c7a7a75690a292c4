//! The metadata archive: snapshots and committed log entries in the shared store, from which a cluster can be
//! restored. The contract is in `docs/design/archive.md`.
//!
//! - `segment`, `objects`, `pinned`: the format, reading and writing
//! - `parts`: snapshots of any size, which backups use too
//! - `generations`: which archive is the latest
//! - `archiver`, `writer`, `prune`, `audit`, `scrub`: a node's background work
//! - `continuity`: what a database must have before a segment is added to it
//! - `rival`: two processes of a cluster's only voter
//! - `recent`: the newest entries, in a separate WAL store
//! - `replay`, `fence`: reading an archive and ending it

#![warn(unreachable_pub)]

mod archiver;
mod audit;
mod continuity;
mod error;
mod fence;
mod generations;
mod objects;
pub mod parts;
mod pinned;
mod prune;
mod recent;
mod replay;
mod rival;
mod scrub;
mod segment;
#[cfg(test)]
mod tests;
mod writer;

pub use archiver::Archiver;
pub use audit::LostObject;
pub use error::ArchiveError;
pub use generations::latest_generation;
pub use objects::Archive;
pub use pinned::PinnedArchive;
pub use recent::{Extended, WalPlace, log_recent};
pub use replay::{Loaded, load};
pub use scrub::Scrub;

use headwater_node_raft::ClusterId;
use headwater_node_store::{Store, StoreError};

/// The Raft cluster id of the store's latest generation, or `None` if the store holds no cluster.
pub async fn current_cluster(store: &Store) -> Result<Option<ClusterId>, StoreError> {
    Ok(latest_generation(store).await?.map(|generation| ClusterId(generation.cluster)))
}
