//! Recent segments: log entries that a session keeps in its WAL until the archive has them.
//!
//! They are records of the session's WAL, so its seal fences them and its trim deletes them.

use crate::replay::Replay;
use crate::segment::Segment;
use crate::{Archive, ArchiveError};
use bytes::Bytes;
use headwater_node_env::{BoxFuture, fail_point};
use headwater_node_metadata::State;
use headwater_node_raft::{Metadata, RecentSource};
use headwater_node_store::is_wal_idle;
use headwater_node_store::wal::{Wal, WalError};
use std::time::Duration;

/// Not an object. The checksum covers it, which ties a segment to its generation.
pub(crate) const KEY: &str = "recent";
/// A larger segment would delay the appends behind it.
const MAX_BYTES: usize = 1 << 20;
/// A WAL counts as busy for this long after a segment. The writers that shared its write are about to return.
const BUSY_TIME: Duration = Duration::from_millis(100);

/// Where a session's WAL is, which decides what a recent segment costs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalPlace {
    /// In a separate store, whose location is archived.
    Separate,
    /// In the main store, which is a directory.
    Main,
    /// In the main store, whose writes are slow and paced, as on a bucket.
    MainPaced,
}

/// Returns the task that logs recent segments for the session of `wal`, until that ends.
pub fn log_recent(
    archive: &Archive,
    metadata: Metadata,
    wal: Wal,
    place: WalPlace,
) -> BoxFuture<'static, ()> {
    let archive = archive.clone();
    if place == WalPlace::Separate {
        let source = metadata.attach_wal(wal.session(), false);
        return Box::pin(async move { log_segments(&archive, &source, &metadata, &wal, place).await });
    }
    Box::pin(async move {
        // A restore reads only the WALs of the sessions that the archive knows.
        let index = metadata.view().index();
        while metadata.archive(index).await.is_err() {}
        let source = metadata.attach_wal(wal.session(), place == WalPlace::MainPaced);
        log_segments(&archive, &source, &metadata, &wal, place).await;
    })
}

async fn log_segments(
    archive: &Archive,
    source: &RecentSource,
    metadata: &Metadata,
    wal: &Wal,
    place: WalPlace,
) {
    let key = archive.path(KEY);
    let clock = &archive.store.env().clock;
    let mut busy_until = Duration::ZERO;

    while let Some((after, read)) = source.next().await {
        let index = read.last.index;
        // Without appends to share a write with, a segment saves no request, and uses up the WAL's interval.
        let is_wasteful = place == WalPlace::MainPaced && is_wal_idle(wal) && clock.monotonic() >= busy_until;
        let bytes = (!is_wasteful).then(|| Segment::new(after, read, source.log()).encode(&key));
        let Some(bytes) = bytes.filter(|bytes| bytes.len() <= MAX_BYTES) else {
            // The callers report a timeout themselves.
            let _ = metadata.archive(index).await;
            continue;
        };

        fail_point!("archive.recent.before_log");
        match wal.log_metadata(bytes, place == WalPlace::Separate).await {
            Ok(_) => {
                busy_until = clock.monotonic() + BUSY_TIME;
                source.record_progress(index);
            }
            Err(WalError::TooLarge { .. }) => drop(metadata.archive(index).await),
            Err(_) => return,
        }
    }
}

/// A state after the recent segments.
pub struct Extended {
    /// The state.
    pub state: State,
    /// Some segments do not connect with it, and were left out.
    pub has_gap: bool,
}

impl Archive {
    /// Applies the recent segments of any number of sessions, in any order, to the final state of this archive.
    pub async fn extend(&self, state: State, records: Vec<Bytes>) -> Result<Extended, ArchiveError> {
        let key = self.path(KEY);
        let extend = move || {
            let decoded = records.iter().map(|record| Segment::decode(&key, record));
            let mut segments = decoded.collect::<Result<Vec<_>, _>>()?;
            // A segment follows the archive or an earlier one of its session, and that has a lower index.
            segments.sort_by_key(|segment| segment.index);
            let last = segments.last().map_or(0, |segment| segment.index);
            let mut reached = state.index();
            let mut chain = Vec::new();
            for segment in segments {
                if segment.after <= reached && reached < segment.index {
                    reached = segment.index;
                    chain.push((key.clone(), segment));
                }
            }
            Ok(Extended { state: Replay::new(state).apply(&chain)?.finish()?, has_gap: reached < last })
        };
        self.store.env().blocking(extend).await
    }
}
