//! Hands recent log entries to a session that can log them in its WAL.

use super::{ArchiveSource, CommittedEntries, defer, raise, record_restorable};
use crate::metadata::Metadata;
use headwater_node_metadata::Session;
use std::sync::atomic::Ordering;

/// While this exists, [`Metadata::make_restorable`] asks its holder before it asks the archiver.
pub struct RecentSource {
    source: ArchiveSource,
    session: Session,
}

impl Metadata {
    /// Declares that `session` logs recent entries in its WAL. Its registration and the WAL's location must be
    /// archived. `is_slow` says that a write takes about as long as one to a bucket.
    pub fn attach_wal(&self, session: Session, is_slow: bool) -> RecentSource {
        self.core.archive.is_wal_slow.store(is_slow, Ordering::Relaxed);
        self.core.archive.wals.fetch_add(1, Ordering::Relaxed);
        RecentSource { source: ArchiveSource(self.core.clone()), session }
    }
}

impl RecentSource {
    /// Waits until a caller needs entries, and returns them with the index that they follow. That index is
    /// restorable. Returns `None` once the session has ended, so its retirement follows all that it has logged.
    pub async fn next(&self) -> Option<(u64, CommittedEntries)> {
        let core = &self.source.0;
        let progress = &self.source.0.archive;
        let mut wanted = progress.wanted.subscribe();
        let mut restorable = progress.restorable.subscribe();
        loop {
            let after = *restorable.borrow();
            let target = *wanted.wait_for(|wanted| *wanted > after).await.ok()?;
            core.published.wait_applied(target).await;
            let after = *restorable.borrow();
            let view = core.published.view();
            if view.session_of(self.session.node) != Some(self.session) {
                return None;
            }
            if target <= after {
                continue;
            }
            // After a repair, the view is ahead of the log.
            if core.published.reached().is_some()
                && let Some(read) = self.source.read(after + 1, view.index()).await
                && read.last.index >= target
            {
                return Some((after, read));
            }
            // The backlog is too large to put in front of appends.
            raise(&progress.requested, target);
            restorable.wait_for(|restorable| *restorable >= target).await.ok()?;
        }
    }

    /// Releases the callers that wait for an index up to `index`, which the WAL now holds.
    pub fn record_progress(&self, index: u64) {
        defer(&self.source.0, index);
        record_restorable(&self.source.0, index);
    }

    /// Access to the log.
    pub fn log(&self) -> &ArchiveSource {
        &self.source
    }
}

impl Drop for RecentSource {
    fn drop(&mut self) {
        self.source.0.archive.wals.fetch_sub(1, Ordering::Relaxed);
    }
}
