//! Finds out whether a node's last WALs are ahead of its data directory.
//!
//! A first open and a recent segment are acknowledged before they are archived. So a directory that has all of the
//! archive can still lack them, and only a restore would bring them back.

use crate::scan::wal::{self, PendingWal};
use anyhow::Result;
use bytes::Bytes;
use headwater_node_archive::Archiver;
use headwater_node_metadata::{NodeId, Session, State};
use headwater_node_store::Stores;
use headwater_node_store::recover::Replayed;
use headwater_node_store::wal::METADATA_STREAM;

/// Returns an earlier session of `node` whose WAL has a change that `state` and the local log lack. With a `sealer`,
/// seals each WAL first, so that none can follow.
pub async fn find_unknown_changes(
    stores: &Stores,
    archiver: &Archiver,
    state: &State,
    node: NodeId,
    sealer: Option<Session>,
) -> Result<Option<Session>> {
    for wal in wal::of_node(state, node) {
        if is_ahead(stores, archiver, state, &wal, sealer).await? {
            return Ok(Some(wal.session));
        }
    }
    Ok(None)
}

async fn is_ahead(
    stores: &Stores,
    archiver: &Archiver,
    state: &State,
    wal: &PendingWal,
    sealer: Option<Session>,
) -> Result<bool> {
    let store = stores.find_wal(wal.location.as_ref()).await?;
    let range = match sealer {
        Some(by) => wal.seal(&store, by, false).await?,
        None => wal.locate(&store).await?,
    };
    let Some(range) = range else { return Ok(false) };

    let mut has_unknown_open = false;
    let mut last_segment = None;
    let visit = |group: &Replayed| {
        let (Replayed::Records { records, .. } | Replayed::Damaged { salvaged: records, .. }) = group;
        for record in records {
            if record.stream == METADATA_STREAM {
                last_segment = Some(Bytes::copy_from_slice(&record.bytes));
            } else {
                has_unknown_open |= wal::lacks_open(state, record.stream, record.epoch);
            }
        }
    };
    wal.scan(&store, &range, visit).await?;

    match last_segment {
        Some(segment) if !has_unknown_open => Ok(!archiver.has_recent_segment(&segment).await?),
        _ => Ok(has_unknown_open),
    }
}
