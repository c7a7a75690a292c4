//! Reserves free space on the disk of a file store.
//!
//! Node data directories may share the disk. A node that cannot write exits and cannot restart, and without
//! nodes there is no garbage collection, so a completely full disk would never recover.

use headwater_node_env::Folder;
use std::io;

/// Enough for the metadata logs and snapshots of a few nodes, yet small relative to a store.
const RESERVED_BYTES: u64 = 64 << 20;
/// The largest object that may use the reserve. Every archive segment is smaller.
pub(crate) const MAX_RESERVE_USE: u64 = RESERVED_BYTES / 4;

/// Fails with `StorageFull` if a new file of `len` bytes would use the reserve.
pub(crate) fn check_free_space(folder: &dyn Folder, len: u64) -> io::Result<()> {
    // If free space is unknown, let the write find out.
    let Ok((free, total)) = folder.room() else { return Ok(()) };
    // Scale down for small disks: a tmpfs may be no larger than the reserve.
    let reserved = RESERVED_BYTES.min(total / 16);
    // File systems without a limit report a size of zero.
    if total == 0 || free >= len.saturating_add(reserved) {
        return Ok(());
    }
    let why = format!("no storage space: {free} bytes are free, and {reserved} are reserved for node data");
    Err(io::Error::new(io::ErrorKind::StorageFull, why))
}
