//! Extends the archive from the local log. Any number of nodes may do so concurrently.

use crate::objects::{LOG, Written};
use crate::segment::{Head, Segment};
use crate::{Archive, ArchiveError, rival};
use headwater_metadata::{LogPoint, View};
use headwater_raft::{ArchiveSource, Metadata};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) struct Writer {
    pub archive: Archive,
    pub metadata: Metadata,
    pub source: ArchiveSource,
    /// The last segment that this node has seen, unless it must be looked up again.
    head: Mutex<Option<Head>>,
    /// The last segment that this node has written or checked.
    accepted: Mutex<Option<Head>>,
    /// The index of the last snapshot with which this node has bridged a gap.
    last_snapshot: AtomicU64,
}

impl Writer {
    pub fn new(archive: Archive, metadata: Metadata) -> Writer {
        Writer {
            archive,
            source: metadata.attach_archiver(),
            metadata,
            head: Mutex::default(),
            accepted: Mutex::default(),
            last_snapshot: AtomicU64::default(),
        }
    }

    pub fn head(&self) -> Option<Head> {
        *self.head.lock()
    }

    pub fn set_head(&self, head: Option<Head>) {
        *self.head.lock() = head;
        if head.is_some() {
            *self.accepted.lock() = head;
        }
    }

    pub fn accepted(&self) -> Option<Head> {
        *self.accepted.lock()
    }

    pub fn accept_if_later(&self, head: Head) {
        let mut accepted = self.accepted.lock();
        if accepted.is_none_or(|known| known.number < head.number) {
            *accepted = Some(head);
        }
    }

    /// The last segment that this node knows to have existed, or else the last in the store.
    pub async fn known_head(&self) -> Result<Option<Head>, ArchiveError> {
        match self.accepted() {
            Some(head) => Ok(Some(head)),
            None => self.locate(0).await,
        }
    }

    pub fn last_snapshot(&self) -> u64 {
        self.last_snapshot.load(Ordering::Relaxed)
    }

    /// Archives at least up to `target` and returns the archived index. Cancellation is safe.
    pub async fn write(&self, target: u64) -> Result<u64, ArchiveError> {
        // An operator may repair the archive after an error, so the head is looked up again.
        let written = self.write_unless_superseded(target).await.inspect_err(|_| self.set_head(None));
        if matches!(written, Err(ArchiveError::Damaged { .. })) {
            Box::pin(self.pass_damaged_end()).await?;
        }
        written
    }

    /// Continues the archive with a snapshot if its last segment is corrupt. Returns whether it has a new end.
    pub async fn pass_damaged_end(&self) -> Result<bool, ArchiveError> {
        let archive = &self.archive;
        // Only a listing shows that a number is taken: a proxy may return an error page for any key.
        let numbers = archive.list(LOG).await?;
        let Some(&last) = numbers.last() else { return Ok(false) };
        let intact = archive.last_intact(&numbers).await?;
        let head = intact.as_ref().map(|(head, _)| *head);
        // The corrupt segment may be a seal or a fence. Both are announced by another object first.
        if head.is_some_and(|head| head.number == last) || archive.may_be_superseded().await? {
            return Ok(false);
        }
        rival::check_fences(self).await?;
        if let Some((head, segment)) = &intact {
            rival::check_author(self, *head, segment).await?;
        }
        let applied = self.applied(head.map_or(0, |head| head.last.index)).await;
        if let Some(head) = head {
            self.check(head, applied).await?;
        }
        let segment = self.bridge(head, applied, &self.metadata.view()).await?;
        if let Written::Stored(head) = archive.write_segment(last + 1, &segment).await? {
            self.accept_if_later(head);
        }
        Ok(true)
    }

    /// An automatic restore deletes the segments before its seal. A writer that knows the last of them runs into the
    /// seal, but any other could create one of their numbers again.
    async fn write_unless_superseded(&self, target: u64) -> Result<u64, ArchiveError> {
        let knows_last = || self.head().is_some_and(|head| self.metadata.is_alone_since(head.last.index));
        let may_miss_seal = self.metadata.is_single_node() && !knows_last();
        let archived = self.write_segments(target).await?;
        if may_miss_seal && self.archive.is_superseded().await? {
            return Err(ArchiveError::Superseded);
        }
        Ok(archived)
    }

    async fn write_segments(&self, target: u64) -> Result<u64, ArchiveError> {
        let mut lost_race = false;
        let reconnects = self.archive.store.reconnects();
        self.forget_doubtful_head().await?;

        loop {
            // In this order: a segment must hold no entry later than the view that supplies the floor.
            let applied = self.applied(target).await;
            let view = self.metadata.view();
            let floor = view.archive_floor().segment;
            let head = match self.head().filter(|head| head.number + 1 >= floor) {
                Some(head) if head.last.index >= target || !lost_race => Some(head),
                known => self.locate(known.map_or(floor.saturating_sub(1), |head| head.number)).await?,
            };
            if let Some(head) = head {
                self.check(head, applied).await?;
                if head.last.index >= target {
                    return Ok(head.last.index);
                }
            }

            let segment = self.next_segment(head, applied, &view).await?;
            let written =
                self.archive.write_segment(head.map_or(floor, |head| head.number + 1), &segment).await?;
            if let (Some(previous), Written::Stored(_)) = (head, &written)
                && self.archive.store.reconnects() != reconnects
                && self.withdraw_if_detached(previous).await?
            {
                continue;
            }

            lost_race = matches!(written, Written::Taken(..));
            if let Written::Taken(head, taken) = &written {
                rival::check_author(self, *head, taken).await?;
            }
            let (Written::Stored(head) | Written::Taken(head, _)) = written;
            self.set_head(Some(head));
        }
    }

    /// The last applied entry, once it has reached `target`. After a repair, the view is ahead of the log.
    async fn applied(&self, target: u64) -> LogPoint {
        let reached = || self.metadata.reached().filter(|applied| applied.index >= target);
        loop {
            match reached() {
                Some(applied) => return applied,
                None => self.metadata.wait_for(|_| reached().is_some()).await,
            }
        }
    }

    /// A database can go back in time. A segment after a lost one would make the archive unreadable.
    async fn forget_doubtful_head(&self) -> Result<(), ArchiveError> {
        if let Some(head) = self.head().filter(|_| self.archive.store.is_database())
            && (head.last.index < self.metadata.archived()
                || self.archive.read_segment(head.number).await?.is_none())
        {
            *self.head.lock() = None;
        }
        Ok(())
    }

    /// A write can be retried on a server that lacks the `previous` segment. Returns true if it has deleted the new one.
    async fn withdraw_if_detached(&self, previous: Head) -> Result<bool, ArchiveError> {
        if self.archive.read_segment(previous.number).await?.is_some() {
            return Ok(false);
        }
        let key = self.archive.key(LOG, previous.number + 1);
        tracing::warn!(%key, "deleting a new archive segment, because the database lacks the one before it");
        self.archive.store.delete_objects(&[key]).await?;
        self.set_head(None);
        Ok(true)
    }

    async fn locate(&self, from: u64) -> Result<Option<Head>, ArchiveError> {
        let known = self.metadata.archived();
        let last = self.archive.find_last(from).await?;
        let head = last.as_ref().map(|(head, _)| *head);
        // The listing of a database is never stale. Filling the gap would hide the loss of data objects.
        if self.archive.store.is_database() && head.map_or(0, |head| head.last.index) < known {
            // The next attempt must not ask a former primary again.
            self.archive.store.reconnect();
            return Err(ArchiveError::StoreReverted(known));
        }
        if let Some((head, segment)) = &last {
            rival::check_author(self, *head, segment).await?;
            self.archive.store.sync_object(&self.archive.key(LOG, head.number)).await?;
        }
        self.set_head(head);
        Ok(head)
    }

    /// Fails if the archive is sealed, or records a different history than the local log.
    async fn check(&self, head: Head, applied: LogPoint) -> Result<(), ArchiveError> {
        if head.is_seal {
            return Err(ArchiveError::Superseded);
        }
        let last = head.last;
        // Within one term there is only one history.
        let is_reverted = applied.term > last.term
            && (applied.index <= last.index
                || self.source.read(last.index, last.index).await.is_some_and(|local| local.last != last));
        if is_reverted { Err(ArchiveError::LogReverted(last.index)) } else { Ok(()) }
    }

    async fn next_segment(
        &self,
        head: Option<Head>,
        applied: LogPoint,
        view: &View,
    ) -> Result<Segment, ArchiveError> {
        if let Some(head) = head
            && let Some(read) = self.source.read(head.last.index + 1, applied.index).await
        {
            return Ok(Segment {
                weight_before: head.weight,
                ..Segment::new(head.last.index, read, &self.source)
            });
        }
        // The archive is new, or the local log was purged beyond it.
        self.bridge(head, applied, view).await
    }

    /// Stores a snapshot, and returns a segment that needs none of the earlier ones.
    async fn bridge(
        &self,
        head: Option<Head>,
        applied: LogPoint,
        view: &View,
    ) -> Result<Segment, ArchiveError> {
        self.archive.write_snapshot(view).await?;
        self.last_snapshot.store(view.index(), Ordering::Relaxed);
        let weight_before = head.map_or(view.archive_floor().rebase_at, |head| head.weight);
        Ok(Segment { weight_before, ..Segment::empty(applied) })
    }
}
