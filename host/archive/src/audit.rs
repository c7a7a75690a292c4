//! Finds the metadata objects that are missing or corrupt, and replaces them from the node's own state.
//!
//! A segment is never created again, because its number may be free only because the cluster was replaced. A repair
//! prunes the archive instead: that writes a new snapshot, after which no earlier object is needed.

use crate::objects::{LOG, SNAPSHOTS};
use crate::scrub::{Scrub, SegmentScrub, SnapshotScrub};
use crate::writer::Writer;
use crate::{Archive, ArchiveError, parts, prune};
use futures_util::future::{join, join_all, try_join};
use headwater_node_metadata::Command;
use headwater_node_raft::BoxError;
use headwater_node_store::IdObject;
use object_store::path::Path;
use std::fmt;
use std::ops::Range;

/// A missing or corrupt object without which no restore would work.
pub enum LostObject {
    /// One that names a store or a generation.
    Id(IdObject),
    /// A segment, a snapshot or a part of one.
    Archived(Path),
}

impl fmt::Display for LostObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LostObject::Id(object) => object.fmt(f),
            LostObject::Archived(key) => key.fmt(f),
        }
    }
}

/// Lists the archive, and reads `ids` and the objects that are due in `scrub`.
pub(crate) async fn find_loss(
    writer: &Writer,
    mut ids: Vec<IdObject>,
    scrub: &mut Scrub,
) -> Result<Option<LostObject>, ArchiveError> {
    let archive = &writer.archive;
    let floor = writer.metadata.view().archive_floor();
    let needed = match writer.known_head().await {
        Ok(Some(head)) => floor.segment..head.number + 1,
        Ok(None) => return Ok(None),
        Err(error) => return as_loss(error).map(Some),
    };

    let checks = join_all(ids.iter().map(IdObject::needs_repair));
    let (listed, checks) = join(archive.store.list_objects(&archive.prefix), checks).await;
    let listed = listed?;
    if let Some(damaged) = checks.iter().position(|check| matches!(check, Ok(true))) {
        // Without any of its objects, this is another store. Giving it the id would hide that.
        return Ok((!listed.is_empty()).then(|| LostObject::Id(ids.swap_remove(damaged))));
    }

    let mut checked = check_archive(writer, &listed, &needed, scrub).await;
    if matches!(checked, Err(ArchiveError::Damaged { .. })) {
        // The damage may have happened in transit.
        checked = check_archive(writer, &listed, &needed, scrub).await;
    }

    // Pruning deletes only after it has raised the floor.
    if writer.metadata.view().archive_floor() != floor {
        return Ok(None);
    }
    if let Err(error) = checked {
        return as_loss(error).map(Some);
    }

    // This comes last, so that a WAL store that fails does not prevent a repair of the archive.
    for check in checks {
        check?;
    }
    Ok(None)
}

fn as_loss(error: ArchiveError) -> Result<LostObject, ArchiveError> {
    match error {
        ArchiveError::Missing(object) | ArchiveError::Damaged { object, .. } => {
            Ok(LostObject::Archived(object))
        }
        error => Err(error),
    }
}

async fn check_archive(
    writer: &Writer,
    listed: &[Path],
    needed: &Range<u64>,
    scrub: &mut Scrub,
) -> Result<(), ArchiveError> {
    if needed.is_empty() {
        return Ok(());
    }
    let segments = check_segments(&writer.archive, listed, needed.clone(), &mut scrub.segments);
    let snapshot = check_snapshot(writer, listed, needed.start, &mut scrub.snapshot);
    try_join(segments, snapshot).await.map(drop)
}

async fn check_segments(
    archive: &Archive,
    listed: &[Path],
    needed: Range<u64>,
    scrub: &mut SegmentScrub,
) -> Result<(), ArchiveError> {
    for number in needed.clone() {
        // The listing may be stale.
        if listed.binary_search(&archive.key(LOG, number)).is_err() {
            archive.require_segment(number).await?;
        }
    }
    scrub.advance(archive, needed).await
}

/// Checks the newest snapshot, and that the segments from `first` on continue it.
async fn check_snapshot(
    writer: &Writer,
    listed: &[Path],
    first: u64,
    scrub: &mut SnapshotScrub,
) -> Result<(), ArchiveError> {
    let archive = &writer.archive;
    let (_, segment) = archive.require_segment(first).await?;
    let needed = segment.after.max(writer.last_snapshot());
    let newest = archive.numbers(SNAPSHOTS, listed).max();
    let Some(index) = newest.filter(|index| *index >= needed) else {
        return Err(ArchiveError::Missing(archive.path(SNAPSHOTS)));
    };
    let keys = parts::open(&archive.store, &archive.key(SNAPSHOTS, index)).await?;
    if let Some(part) = keys.iter().find(|part| listed.binary_search(part).is_err()) {
        return Err(ArchiveError::Missing(part.clone()));
    }
    scrub.advance(&archive.store, &keys).await
}

/// Returns false if a restore has replaced the cluster, which explains any missing object.
pub(crate) async fn repair(writer: &Writer, lost: &LostObject) -> Result<bool, BoxError> {
    let Writer { archive, metadata, .. } = writer;
    if archive.is_superseded().await? {
        return Ok(false);
    }
    match lost {
        LostObject::Id(object) => object.repair().await?,
        LostObject::Archived(_) => {
            // After a new entry, the damaged object is neither the last segment nor at the next snapshot's key.
            metadata.propose(Command::PruneArchive(metadata.view().archive_floor())).await?;
            metadata.archive(metadata.view().index()).await?;
            let head = writer.known_head().await?.ok_or("the archive has no segment")?;
            prune::prune(writer, head).await?;
        }
    }
    Ok(true)
}
