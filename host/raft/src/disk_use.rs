//! What the metadata takes on the disk of its member.

use crate::Metadata;
use std::sync::atomic::Ordering::Relaxed;

impl Metadata {
    /// The size of this member's latest snapshot, or 0 if it has none.
    pub fn snapshot_bytes(&self) -> u64 {
        self.core.snapshots.current().map_or(0, |snapshot| snapshot.len)
    }

    /// The reads of the metadata that its cache could not serve.
    pub fn engine_reads(&self) -> u64 {
        self.core.snapshots.options().stats.reads.load(Relaxed)
    }

    /// The free and total bytes of the data directory's file system. Blocks.
    pub fn disk_space(&self) -> Option<(u64, u64)> {
        self.core.env.disk.open_folder(&self.core.paths.root).and_then(|folder| folder.room()).ok()
    }
}
