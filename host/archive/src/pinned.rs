//! Writes and deletes the objects of an archive, on one database server.

use crate::objects::{FENCES, LOG, SNAPSHOTS};
use crate::segment::{Head, Segment};
use crate::{Archive, ArchiveError, parts};
use headwater_node_metadata::{LogPoint, State};
use headwater_node_store::Pinned;
use std::ops::Deref;

/// An archive that can be changed.
pub struct PinnedArchive {
    archive: Archive,
    pub(crate) store: Pinned,
}

impl Deref for PinnedArchive {
    type Target = Archive;

    fn deref(&self) -> &Archive {
        &self.archive
    }
}

impl Archive {
    /// The same archive through a pinned handle to its store.
    pub fn through(&self, store: Pinned) -> PinnedArchive {
        let mut archive = self.clone();
        archive.store = (*store).clone();
        PinnedArchive { archive, store }
    }

    /// The same archive on the current database server.
    pub async fn pinned(&self) -> Result<PinnedArchive, ArchiveError> {
        Ok(self.through(self.store.pinned().await?))
    }
}

impl PinnedArchive {
    /// Starts the archive of a restored cluster.
    pub async fn initialize(&self, state: &State) -> Result<(), ArchiveError> {
        self.write_snapshot(state).await?;
        self.write_segment(0, &Segment::empty(LogPoint { term: 0, index: state.index() })).await.map(drop)
    }

    /// Creates a segment unless its number is taken.
    pub(crate) async fn write_segment(
        &self,
        number: u64,
        segment: &Segment,
    ) -> Result<Written, ArchiveError> {
        let key = self.key(LOG, number);
        let bytes = segment.encode(&key);
        let head = segment.head(number, bytes.len());
        let Some(found) = self.store.create_object(&key, bytes).await? else {
            return Ok(Written::Stored(head));
        };
        self.store.sync_object(&key).await?;
        let taken = Segment::decode(&key, &found)?;
        Ok(Written::Taken(taken.head(number, found.len()), taken))
    }

    /// Exempts a segment from deletion.
    pub(crate) async fn keep_segment(&self, number: u64) -> Result<(), ArchiveError> {
        let text = "The segment with this number fences an earlier process. Never delete it.\n";
        self.store.create_object(&self.key(FENCES, number), text.into()).await?;
        Ok(())
    }

    /// Stores a snapshot and returns its size.
    pub(crate) async fn write_snapshot(&self, state: &State) -> Result<u64, ArchiveError> {
        let key = self.key(SNAPSHOTS, state.index());
        // A reader takes the newest snapshot, so a damaged one would hide the others.
        let checked = state.clone();
        self.store.env().blocking(move || checked.verify_rows()).await;
        let written = parts::write(&self.store, &key, state).await?;
        if written.is_taken {
            // Another node's snapshot of this index may differ in placement. It only has to be intact.
            self.store.sync_object(&key).await?;
            self.read_snapshot(state.index(), self.new_sink()).await?;
        }
        Ok(written.bytes)
    }

    /// Deletes the objects in a directory whose number is below `keep`, including the parts of snapshots.
    pub(crate) async fn delete_before(&self, directory: &str, keep: u64) -> Result<(), ArchiveError> {
        let mut keys = self.store.list_objects(&self.path(directory)).await?;
        keys.retain(|key| self.numbers(directory, &[parts::snapshot_of(key)]).any(|number| number < keep));
        if directory == LOG {
            let kept = self.kept_keys().await?;
            keys.retain(|key| !kept.contains(key));
        }
        keys.sort();
        Ok(self.store.delete_objects(&keys).await?)
    }
}

/// The segment that holds a number after an attempt to create it.
pub(crate) enum Written {
    /// The caller's.
    Stored(Head),
    /// Another writer's.
    Taken(Head, Segment),
}
