//! The write path: admission, the WAL, and commits to data objects.

pub(crate) mod append;
pub mod checkpoint;
pub(crate) mod commit;
pub(crate) mod large;
pub(crate) mod layers;
pub(crate) mod schedule;
pub mod tail;
pub(crate) mod uncommitted;
