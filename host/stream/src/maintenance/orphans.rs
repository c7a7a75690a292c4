//! Deletes the current session's orphan objects, left by lost create races, partially rejected commits and
//! outdated compactions.
//!
//! An uploader holds a [`PendingObjects`] guard until its command completes. Objects that the metadata does
//! not know afterwards are deleted. Uploads that land after their caller gave up are collected when the
//! session has ended.

use crate::Inner;
use crate::log::prepare_deletion;
use headwater_env::add;
use headwater_metadata::{Command, ObjectKey};
use headwater_store::collect;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Interval between collections.
const INTERVAL: Duration = Duration::from_secs(20);

/// Uploaded objects that may be orphaned.
#[derive(Default)]
pub(crate) struct OrphanCandidates {
    objects: Mutex<BTreeSet<ObjectKey>>,
    /// Held during a collection, which takes the objects out.
    collecting: tokio::sync::Mutex<()>,
}

/// Guards objects that a command is about to reference. No new proposal may reference them once it is
/// dropped.
pub(crate) struct PendingObjects<'a> {
    orphans: &'a OrphanCandidates,
    objects: Vec<ObjectKey>,
}

impl Drop for PendingObjects<'_> {
    fn drop(&mut self) {
        self.orphans.objects.lock().extend(self.objects.drain(..));
    }
}

impl Inner {
    /// Returns a guard to hold from before the upload until the referencing command completes or is
    /// abandoned.
    pub(crate) fn guard_objects(&self, objects: impl IntoIterator<Item = ObjectKey>) -> PendingObjects<'_> {
        PendingObjects { orphans: &self.orphans, objects: objects.into_iter().collect() }
    }

    pub(crate) async fn orphan_loop(self: Arc<Self>) {
        let mut ended = self.ended.subscribe();
        // Advance the GC watermark now: older metadata does not know this session or its WAL.
        prepare_deletion(&*self.log, &self.stores).await;
        loop {
            tokio::select! {
                biased;
                _ = ended.wait_for(|ended| *ended) => return,
                () = self.env.clock.sleep(INTERVAL) => {}
            }
            // Retry WAL deletions that failed earlier.
            self.trim_wal().await;
            self.delete_orphans().await;
        }
    }

    /// Returns false if some remain.
    pub(super) async fn delete_orphans(&self) -> bool {
        let _collecting = self.orphans.collecting.lock().await;
        let mut candidates = std::mem::take(&mut *self.orphans.objects.lock());
        let forget_known = |candidates: &mut BTreeSet<ObjectKey>| {
            let view = self.log.view();
            candidates.retain(|object| !view.accounts_for(*object));
            view
        };

        forget_known(&mut candidates);
        if candidates.is_empty() {
            return true;
        }

        // Abandoned commands may still be in flight. A session's commands apply in order, so this no-op
        // settles them all.
        if self.settle(Command::Forget { objects: Vec::new() }).await.is_err() {
            self.orphans.objects.lock().extend(candidates);
            return false;
        }
        let view = forget_known(&mut candidates);
        if candidates.is_empty() {
            return true;
        }

        self.env.blocking(move || view.verify_references()).await;
        if let Some(stores) = prepare_deletion(&*self.log, &self.stores).await {
            let gone = collect::delete(&stores.main, &Vec::from_iter(candidates.iter().copied())).await;
            add(&self.counters.leftovers_deleted, gone.len() as u64);
            candidates.retain(|object| !gone.contains(object));
        }

        self.orphans.objects.lock().extend(&candidates);
        candidates.is_empty()
    }
}
