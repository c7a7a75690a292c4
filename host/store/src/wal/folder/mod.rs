//! The file WAL: fixed-size segments in a local directory, one fsync per group, sealed by renaming the
//! directory.
//!
//! Invariant: the owner acknowledges a group only if, after the fsync, the segment's path still resolves to
//! the file that it holds open. A successor renames first and reads afterwards. A rename before the check
//! prevents the acknowledgement, and after the check the successor reads the synced group.
//!
//! The directory is created once, before the session registers. Nothing recreates its path: files are created
//! through the handle, and no object key shares its prefix.

mod peek;
mod pool;
mod read;
mod seal;
mod segment;
mod writer;

pub(crate) use peek::{is_gone, opener, peek};
pub(crate) use read::{reaches, read};
pub(crate) use seal::{delete, seal};
pub(super) use writer::FolderLog;

/// Segment size, unless a single group is larger.
const SEGMENT: u64 = if cfg!(test) { 1 << 20 } else { 8 << 20 };
/// Group alignment, so that a write never touches a block that is already durable.
const ALIGN: u64 = headwater_node_env::WriteBuffer::ALIGN as u64;
/// Name of the end marker of a sealed WAL.
const END: &str = "end";
/// Name prefix of the segments that are ready for use.
const SPARE: &str = "spare-";

/// Name of the segment that starts with group `first`.
fn name(first: u64) -> String {
    format!("{first:020}.log")
}

/// Parses a segment name.
fn parse_name(text: &str) -> Option<u64> {
    let first = text.strip_suffix(".log")?.parse().ok()?;
    (name(first) == text).then_some(first)
}

#[cfg(test)]
mod folder_test;
