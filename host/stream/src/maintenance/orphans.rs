//! Deletes the current session's orphan objects, left by lost create races, partially rejected commits,
//! outdated compactions and large appends to deleted streams.
//!
//! An uploader holds a [`PendingObjects`] guard until its command completes. Objects that the metadata does
//! not know afterwards are deleted. Uploads that land after their caller gave up are collected when the
//! session has ended.

use super::Maintenance;
use crate::Inner;
use crate::api::StreamError;
use headwater_node_env::add;
use headwater_node_metadata::{Command, ObjectKey};
use headwater_node_store::collect;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Interval between collections.
const INTERVAL: Duration = Duration::from_secs(20);

/// Uploaded objects that may be orphaned. Every uploader adds to them, and [`Maintenance`] takes them out.
#[derive(Clone, Default)]
pub(crate) struct OrphanCandidates {
    objects: Arc<Mutex<BTreeSet<ObjectKey>>>,
}

impl OrphanCandidates {
    /// Returns a guard to hold from before the upload until the referencing command completes or is
    /// abandoned.
    pub(crate) fn guard(&self, objects: impl IntoIterator<Item = ObjectKey>) -> PendingObjects {
        PendingObjects { orphans: self.clone(), objects: objects.into_iter().collect() }
    }
}

/// Guards objects that a command is about to reference. No new proposal may reference them once it is
/// dropped.
pub(crate) struct PendingObjects {
    orphans: OrphanCandidates,
    objects: Vec<ObjectKey>,
}

impl Drop for PendingObjects {
    fn drop(&mut self) {
        self.orphans.objects.lock().extend(self.objects.drain(..));
    }
}

impl Inner {
    /// Must precede an upload, unless that is for an open stream, which has waited already.
    ///
    /// A cluster that a restore has replaced can still register sessions, but archives nothing. The restored one would
    /// never find their objects, and so could not erase them.
    pub(crate) async fn archive_registration(&self) -> Result<(), StreamError> {
        let view = self.log.view();
        let own = view.sessions().find(|live| live.session == self.session);
        let index = own.ok_or(StreamError::Fenced)?.registered_index;
        drop(view);

        self.log.archive(index).await.map_err(|error| StreamError::Store(error.to_string().into()))
    }
}

impl Maintenance {
    pub(crate) async fn orphan_loop(self: Arc<Self>) {
        let mut ended = self.inner.ended.subscribe();
        // Advance the GC watermark now: older metadata does not know this session or its WAL.
        self.inner.deleter.prepare().await;
        loop {
            tokio::select! {
                biased;
                _ = ended.wait_for(|ended| *ended) => return,
                () = self.inner.env.clock.sleep(INTERVAL) => {}
            }
            // Retry WAL deletions that failed earlier.
            self.inner.trim_wal().await;
            self.delete_orphans().await;
        }
    }

    /// Returns false if some remain.
    pub(super) async fn delete_orphans(&self) -> bool {
        let _collecting = self.orphan_lock.lock().await;
        let mut candidates = std::mem::take(&mut *self.inner.orphans.objects.lock());
        // An ending session lets go of its large appends, which its recovery needs. It is marked ended first.
        if self.inner.check_session().is_err() {
            return false;
        }

        let forget_known = |candidates: &mut BTreeSet<ObjectKey>| {
            let view = self.inner.log.view();
            candidates.retain(|object| !view.accounts_for(*object));
            view
        };

        forget_known(&mut candidates);
        if candidates.is_empty() {
            return true;
        }

        // Abandoned commands may still be in flight. A session's commands apply in order, so this no-op
        // settles them all.
        if self.inner.settle(Command::Forget { objects: Vec::new() }).await.is_err() {
            self.inner.orphans.objects.lock().extend(candidates);
            return false;
        }
        let view = forget_known(&mut candidates);
        if candidates.is_empty() {
            return true;
        }

        self.inner.env.blocking(move || view.verify_references()).await;
        if let Some(main) = self.inner.deleter.prepare().await {
            let gone = collect::delete(&main, &Vec::from_iter(candidates.iter().copied())).await;
            add(&self.inner.counters.leftovers_deleted, gone.len() as u64);
            candidates.retain(|object| !gone.contains(object));
        }

        self.inner.orphans.objects.lock().extend(&candidates);
        candidates.is_empty()
    }
}
