//! Checks that a database has everything on which the next segment builds.
//!
//! A promoted replica may lack the previous segment, the data objects that the new entries refer to, or the claim of
//! a new generation. A segment on top of that would make a restore fail, or justify deleting the only other copy of
//! the data. The caller must pin the archive before these checks.

use crate::objects::LOG;
use crate::segment::{Head, Segment};
use crate::writer::Writer;
use crate::{ArchiveError, current_cluster};
use headwater_node_metadata::{Command, Entry, ObjectKey, View};
use headwater_node_store::layout;
use std::collections::BTreeSet;

/// Whether `segment` may be written after `head`. If not, the head must be looked up again.
pub(crate) async fn may_follow(
    writer: &Writer,
    head: Option<Head>,
    segment: &Segment,
    view: &View,
) -> Result<bool, ArchiveError> {
    let archive = &writer.archive;
    if !archive.store.is_database() {
        return Ok(true);
    }

    // Any later segment shows that the claim is there.
    if head.is_none_or(|head| head.number == 0) {
        check_generation(writer).await?;
    }
    let Some(head) = head else { return Ok(true) };

    // The objects of a rejected command may be deleted already.
    let objects = new_objects(segment).into_iter().filter(|object| view.refers_to(*object));
    let mut needed = vec![archive.key(LOG, head.number)];
    needed.extend(objects.map(layout::data));
    let missing = archive.store.missing_in_database(&needed).await?;
    let Some(first) = missing.first() else { return Ok(true) };

    // An object is deleted only once the archive has moved on.
    if let Some(object) = layout::parse_data(first)
        && !archive.store.has_data(object).await?
        && archive.find_head(head.number).await? == Some(head)
    {
        return Err(writer.report_loss(format!("it lacks {first}")));
    }
    Ok(false)
}

async fn check_generation(writer: &Writer) -> Result<(), ArchiveError> {
    let cluster = writer.metadata.status().cluster;
    if current_cluster(&writer.archive.store).await? == Some(cluster) {
        return Ok(());
    }
    if writer.archive.is_superseded().await? {
        return Err(ArchiveError::Superseded);
    }
    Err(writer.report_loss(format!("it lacks the claim of cluster {cluster}")))
}

/// The data objects that the entries of a segment link to streams.
fn new_objects(segment: &Segment) -> BTreeSet<ObjectKey> {
    let mut objects = BTreeSet::new();
    for (_, entry) in &segment.entries {
        if let Entry::Batch(batch) = &**entry {
            objects.extend(batch.commands.iter().flat_map(Command::linked_objects));
        }
    }
    objects
}
