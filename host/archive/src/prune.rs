//! Replaces old segments with a snapshot.
//!
//! A paused writer can create a deleted segment number again and take that for success. So the new floor is
//! committed and archived first. A writer that has applied it never writes below it, and any other writer has
//! only entries that are archived already.

use crate::objects::{LOG, SNAPSHOTS};
use crate::segment::Head;
use crate::writer::Writer;
use headwater_node_metadata::{ArchiveFloor, Command, Outcome};
use headwater_node_raft::BoxError;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
/// Each attempt may upload a snapshot, so failures are retried slowly.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Minimum segment weight between snapshots: 8 MiB of entries, or about 500 small segments.
const MIN_WEIGHT: u64 = 8 << 20;

/// Prunes the archive while this node is the leader.
pub(crate) async fn run(writer: &Writer) {
    let clock = &writer.archive.store.env().clock;
    let outage = writer.metadata.archive_snapshot_outage();
    loop {
        clock.sleep(INTERVAL).await;
        let due = writer.metadata.view().archive_floor().rebase_at.max(MIN_WEIGHT);
        if let Some(head) = writer.head().filter(|head| head.weight >= due && writer.source.is_leader())
            && let Err(error) = prune(writer, head).await
        {
            tracing::warn!(%error, "failed to prune the metadata archive; will retry");
            outage.fail(clock.monotonic(), error);
            clock.sleep(RETRY_DELAY).await;
        } else {
            outage.end();
        }
    }
}

pub(crate) async fn prune(writer: &Writer, head: Head) -> Result<(), BoxError> {
    let metadata = &writer.metadata;
    metadata.wait_for(|view| view.index() >= head.last.index).await;
    let view = metadata.view();
    // The snapshot becomes the only copy, so another member must confirm this state. Proposing the current
    // floor does that, and also shows that this node has the session it needs below.
    metadata.propose(Command::PruneArchive(view.archive_floor())).await?;
    metadata.archive(view.index()).await?;

    // The snapshot, the watermark and the deletions rest on each other, and on the archive of this server.
    let archive = writer.archive.pinned().await?;
    archive.confirm(view.index()).await?;
    let size = archive.write_snapshot(&view).await?;
    // A lost write shows only once its page has left the caches, which may have happened during the upload.
    let written = view.clone();
    archive.store.env().blocking(move || written.verify_rows()).await;

    // Waiting for as much log as the snapshot is large keeps the cost proportional to the changes.
    let floor = ArchiveFloor { segment: head.number + 1, rebase_at: head.weight + size.max(MIN_WEIGHT) };
    if let Outcome::Rejected(why) = metadata.propose(Command::PruneArchive(floor)).await? {
        return Err(why.into());
    }
    let reached = metadata.reached().ok_or("the local state is being repaired")?;
    metadata.archive(reached.index).await?;
    archive.confirm(reached.index).await?;
    // The watermark lets a reader reject a chain of recreated segments.
    archive.store.note_reached(reached).await?;

    archive.delete_before(SNAPSHOTS, view.index()).await?;
    archive.delete_before(LOG, head.number).await?;
    tracing::debug!(index = view.index(), size, "pruned the metadata archive");
    Ok(())
}
