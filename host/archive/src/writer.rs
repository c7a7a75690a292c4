//! Extends the archive from the local log. Any number of nodes may do so concurrently.

use crate::objects::LOG;
use crate::pinned::{PinnedArchive, Written};
use crate::segment::{Head, Segment};
use crate::{Archive, ArchiveError, continuity, rival};
use headwater_node_env::invariant;
use headwater_node_metadata::{LogPoint, View};
use headwater_node_raft::{ArchiveSource, Metadata};
use headwater_node_store::{Server, StoreError};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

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
    /// The database server of the last write.
    server: Mutex<Option<Server>>,
    /// What shows that the store is older than the local log, although its archive is not.
    pub loss: watch::Sender<Option<String>>,
}

impl Writer {
    pub(crate) fn new(archive: Archive, metadata: Metadata) -> Writer {
        Writer {
            archive,
            source: metadata.archive_source(),
            metadata,
            head: Mutex::default(),
            accepted: Mutex::default(),
            last_snapshot: AtomicU64::default(),
            server: Mutex::default(),
            loss: watch::Sender::default(),
        }
    }

    pub(crate) fn head(&self) -> Option<Head> {
        *self.head.lock()
    }

    pub(crate) fn set_head(&self, head: Option<Head>) {
        *self.head.lock() = head;
        if head.is_some() {
            *self.accepted.lock() = head;
        }
    }

    pub(crate) fn accepted(&self) -> Option<Head> {
        *self.accepted.lock()
    }

    pub(crate) fn accept_if_later(&self, head: Head) {
        let mut accepted = self.accepted.lock();
        if accepted.is_none_or(|known| known.number < head.number) {
            *accepted = Some(head);
        }
    }

    /// The last segment that this node knows to have existed, or else the last in the store.
    pub(crate) async fn known_head(&self) -> Result<Option<Head>, ArchiveError> {
        match self.accepted() {
            Some(head) => Ok(Some(head)),
            None => self.locate(0).await,
        }
    }

    pub(crate) fn last_snapshot(&self) -> u64 {
        self.last_snapshot.load(Ordering::Relaxed)
    }

    /// Makes the node exit, and returns the error of the write.
    pub(crate) fn report_loss(&self, evidence: String) -> ArchiveError {
        let reason = format!("{evidence}, so it has gone back in time");
        self.loss.send_replace(Some(evidence));
        StoreError::Failed { what: "match the metadata".into(), reason }.into()
    }

    /// Archives at least up to `target` and returns the archived index. Cancellation is safe.
    pub(crate) async fn write(&self, target: u64) -> Result<u64, ArchiveError> {
        // An operator may repair the archive after an error, so the head is looked up again.
        let written = self.write_unless_superseded(target).await.inspect_err(|_| self.set_head(None));
        if matches!(written, Err(ArchiveError::Damaged { .. })) {
            Box::pin(self.pass_damaged_end()).await?;
        }
        written
    }

    /// Continues the archive with a snapshot if its last segment is corrupt. Returns whether it has a new end.
    pub(crate) async fn pass_damaged_end(&self) -> Result<bool, ArchiveError> {
        let archive = &self.archive.pinned().await?;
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
        let segment = self.bridge(archive, head, applied, &self.metadata.view()).await?;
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
        let archive = self.pin().await?;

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

            let segment = self.next_segment(&archive, head, applied, &view).await?;
            invariant!(
                head.is_none_or(|head| head.last.index < segment.index),
                "the archive would go back to index {}",
                segment.index
            );
            if !Box::pin(continuity::may_follow(self, head, &segment, &view)).await? {
                self.set_head(None);
                continue;
            }

            let written = archive.write_segment(head.map_or(floor, |head| head.number + 1), &segment).await?;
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

    /// Returns the archive on one database server. Forgets a head that may hide that this server has gone back in
    /// time: one from another server, or one before what another node has archived.
    async fn pin(&self) -> Result<PinnedArchive, ArchiveError> {
        let store = self.archive.store.pinned_to_known_server().await?;
        let has_moved = std::mem::replace(&mut *self.server.lock(), store.server()) != store.server();
        let is_behind = self.head().is_some_and(|head| head.last.index < self.metadata.archived());
        if store.is_database() && (has_moved || is_behind) {
            self.set_head(None);
        }
        Ok(self.archive.through(store))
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
        archive: &PinnedArchive,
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
        self.bridge(archive, head, applied, view).await
    }

    /// Stores a snapshot, and returns a segment that needs none of the earlier ones.
    async fn bridge(
        &self,
        archive: &PinnedArchive,
        head: Option<Head>,
        applied: LogPoint,
        view: &View,
    ) -> Result<Segment, ArchiveError> {
        archive.write_snapshot(view).await?;
        self.last_snapshot.store(view.index(), Ordering::Relaxed);
        let weight_before = head.map_or(view.archive_floor().rebase_at, |head| head.weight);
        Ok(Segment { weight_before, ..Segment::empty(applied) })
    }
}
