//! Removes every trace of a running WAL's earlier records. See `docs/design/lifecycle.md`.
//!
//! Trimming alone leaves them in the anchor, in the active segment and in recycled segments.

use super::{Wal, WalError};
use crate::Pinned;
use headwater_node_metadata::WalSeq;
use std::io;
use std::time::Duration;

/// How often a cut looks whether an upload has ended.
const UPLOAD_POLL: Duration = Duration::from_millis(5);

/// The latest cut of a WAL.
#[derive(Clone, Copy, Default)]
pub(super) struct Cut {
    /// The number of records that precede it.
    records: u64,
    end: WalSeq,
}

/// Why a WAL could not be cut.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CutError {
    /// The WAL has ended.
    #[error(transparent)]
    Ended(#[from] WalError),
    /// The WAL continues in its current segment.
    #[error("cannot start a new WAL segment: {0}")]
    Segment(#[from] io::Error),
}

/// Separates the records submitted so far from later ones. Returns the trim point from which deleting the WAL
/// leaves nothing of them. Writes nothing if there are no records since the previous cut.
pub async fn cut_wal(wal: &Wal) -> Result<WalSeq, CutError> {
    let shared = &wal.shared;
    let records = shared.queue.lock().records.submitted;
    let previous = *shared.cut.lock();
    if previous.records == records {
        return Ok(previous.end);
    }

    loop {
        // A long queue takes several groups.
        let is_last = shared.queue.lock().records.oldest() >= records;
        wal.write_group().await?;
        if is_last {
            break;
        }

        let is_ready = shared.queue.lock().records.has_ready();
        if !is_ready {
            shared.clock.sleep(UPLOAD_POLL).await;
        }
    }

    {
        let _no_deletion = shared.deleted.lock().await;
        shared.log.cut().await?;
    }

    let end = WalSeq(wal.write_group().await?.0 + 1);
    *shared.cut.lock() = Cut { records, end };
    Ok(end)
}

/// Whether the WAL is deleted below `end`. Also deletes groups that a resent request has stored again, through a
/// handle to the WAL's store.
pub async fn is_wal_erased(wal: &Wal, store: &Pinned, end: WalSeq) -> bool {
    let deleted = wal.shared.deleted.lock().await;
    *deleted >= end.0 && wal.shared.log.delete_strays(store, end).await
}
