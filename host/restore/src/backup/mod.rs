//! Incremental backups of a live cluster in another store. The contract is in `docs/design/archive.md`.
//!
//! - `run`: the steps of one backup
//! - `checks`: whether a destination can take a backup of a source
//! - `tails`: turns uncommitted WAL records into data objects
//! - `journal`, `history`: the destination's commit protocol, and the states that it keeps
//! - `inventory`, `obsolete`: its garbage collection
//! - `selection`: makes one state that of a new cluster

mod checks;
pub(crate) mod history;
mod inventory;
mod journal;
mod obsolete;
mod run;
mod selection;
mod tails;

pub use run::{Pin, Summary, create};
pub use selection::Selection;
pub(crate) use tails::TailWriter;
