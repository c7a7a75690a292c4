//! Keeps apart two processes that run as a cluster's only voter, from copies of one data directory.
//!
//! Each is its own quorum, so only the archive can choose between their logs. Whichever creates the next segment
//! wins, and the other stops once it finds a segment that is not from its log. See `docs/design/fencing.md`.

use crate::ArchiveError;
use crate::objects::{FENCES, LOG};
use crate::pinned::Written;
use crate::segment::{Head, Segment};
use crate::writer::Writer;
use headwater_node_metadata::codec;
use headwater_node_raft::ArchiveSource;

/// A write that was in flight may have taken one number. A segment after that began after the check.
const MAX_PROBES: usize = 2;

/// Whether the local log has the entries of a segment, as far as it reaches back.
pub(crate) async fn is_in_log(source: &ArchiveSource, segment: &Segment) -> bool {
    if segment.index > source.last_index() {
        return false;
    }
    let last = source.read(segment.index, segment.index).await;
    if last.is_some_and(|local| local.last.term != segment.term) {
        return false;
    }
    // Two copies that start at the same time lead in the same term.
    let Some((index, entry)) = segment.entries.last() else { return true };
    let Some(local) = source.read(*index, *index).await else { return true };
    local.entries.first().is_some_and(|(_, local)| codec::encode(local) == codec::encode(entry))
}

/// Fails if this member is the only voter, and another process of it has written the segment.
pub(crate) async fn check_author(writer: &Writer, head: Head, segment: &Segment) -> Result<(), ArchiveError> {
    if head.is_seal || !writer.metadata.is_sole_voter() {
        return Ok(());
    }
    let is_fence = writer
        .accepted()
        .is_some_and(|known| head.number > known.number && head.last.index <= known.last.index);
    if is_fence || !is_in_log(&writer.source, segment).await {
        return Err(ArchiveError::Rival);
    }
    Ok(())
}

/// Fails if this member is the only voter, and another process of it has announced a fence since its last segment.
pub(crate) async fn check_fences(writer: &Writer) -> Result<(), ArchiveError> {
    if let Some(known) = writer.accepted()
        && writer.metadata.is_sole_voter()
        && writer.archive.list(FENCES).await?.pop() > Some(known.number)
    {
        return Err(ArchiveError::Rival);
    }
    Ok(())
}

/// Reads what follows the last known segment. Succeeds if no other process had written there before the call.
pub(crate) async fn check_next(writer: &Writer) -> Result<(), ArchiveError> {
    let Some(known) = writer.accepted() else { return Ok(()) };
    if !writer.metadata.is_sole_voter() {
        return Ok(());
    }
    let first = (known.number + 1).max(writer.metadata.view().archive_floor().segment);
    for number in (first..).take(MAX_PROBES) {
        let key = writer.archive.key(LOG, number);
        let Some(bytes) = writer.archive.store.poll_object(&key).await? else { break };
        let segment = Segment::decode(&key, &bytes)?;
        let head = segment.head(number, bytes.len());
        if head.is_seal {
            return Err(ArchiveError::Superseded);
        }
        check_author(writer, head, &segment).await?;
        writer.accept_if_later(head);
    }
    Ok(())
}

/// Takes the next number with an empty segment that is never deleted. An earlier process runs into it, however long
/// it has been paused. Fails if the archive is ahead of the local log.
pub(crate) async fn fence(writer: &Writer) -> Result<(), ArchiveError> {
    let archive = &writer.archive.pinned().await?;
    loop {
        let found = archive.find_last(0).await;
        if matches!(found, Err(ArchiveError::Damaged { .. })) && writer.pass_damaged_end().await? {
            continue;
        }
        let Some((last, segment)) = found? else { return Ok(()) };
        if last.is_seal {
            return Err(ArchiveError::Superseded);
        }
        check_author(writer, last, &segment).await?;
        archive.keep_segment(last.number + 1).await?;
        let fence = Segment { weight_before: last.weight, ..Segment::empty(last.last) };
        if let Written::Stored(head) = archive.write_segment(last.number + 1, &fence).await? {
            writer.set_head(Some(head));
            return Ok(());
        }
    }
}
