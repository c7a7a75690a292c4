//! A session's two parts in an erasure: it relocates the objects that hold deleted data, and deletes its own
//! copies. The control loop orders them. See `docs/design/erasure.md`.

use super::deleted::Deleted;
use super::relocate::live_pieces;
use crate::api::StreamError;
use crate::{Inner, Streams};
use futures_util::stream::{self, StreamExt};
use headwater_env::BoxFuture;
use headwater_metadata::{ObjectKey, View};
use headwater_store::internal::{CutError, cut_wal, is_wal_erased};
use headwater_store::layout;
use headwater_store::object::{Entry, ReadError, read_index};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Indexes that are read at once.
const CONCURRENCY: usize = 16;
/// Consecutive rounds without progress before an attempt fails. Compaction can outdate a round.
const MAX_IDLE_ROUNDS: u32 = 3;
/// How long a session tries to delete its own copies.
const SESSION_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Why deleted data may remain.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EraseError {
    /// The store has lost live data in an object that may also hold deleted data.
    #[error(
        "cannot rewrite {0}, because it is missing or damaged; `headwater doctor` names the streams to repair or delete"
    )]
    Lost(String),
    /// An object could not be read or replaced.
    #[error("cannot rewrite {0} at the moment; check the store with `headwater doctor`")]
    NotRewritten(String),
    /// An index could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The WAL could not be cut.
    #[error(transparent)]
    Cut(#[from] CutError),
    /// The store or the metadata log failed.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// A step did not finish in time.
    #[error("timed out while {0}")]
    Timeout(&'static str),
}

/// The work of one erasure on data objects.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// Objects whose indexes have yet to be read.
    pub unchecked: u64,
    /// Objects found with deleted data.
    pub found: u64,
    /// Those of them that are no longer referenced.
    pub rewritten: u64,
    /// Live bytes that were read for copying.
    pub copied_bytes: u64,
}

/// The bytes of runs and checkpoints in each object, from its index. An object whose bytes are all referenced
/// need not be read again.
#[derive(Default)]
pub struct ObjectSizes(BTreeMap<ObjectKey, u64>);

/// Rewrites the objects that hold data which was deleted as of one view.
pub struct Eraser<'a> {
    inner: &'a Inner,
    deleted: Arc<Deleted>,
    sizes: &'a mut ObjectSizes,
    clean: BTreeSet<ObjectKey>,
    affected: BTreeSet<ObjectKey>,
    progress: Progress,
    report: &'a (dyn Fn(Progress) + Sync),
}

/// What the metadata says about an object.
#[derive(Default)]
struct References {
    bytes: u64,
    has_deleted_bytes: bool,
}

impl Streams {
    /// Prepares to erase what is deleted in `view`.
    pub async fn eraser<'a>(
        &'a self,
        view: Arc<View>,
        sizes: &'a mut ObjectSizes,
        report: &'a (dyn Fn(Progress) + Sync),
    ) -> Eraser<'a> {
        let deleted = Arc::new(self.inner.env.blocking(move || Deleted::as_of(&view)).await);
        let (clean, affected, progress) = Default::default();
        Eraser { inner: &self.inner, deleted, sizes, clean, affected, progress, report }
    }

    /// Deletes this session's copies of what was deleted before the call: in its WAL, and in objects that it
    /// uploaded but the metadata does not know.
    pub fn erase_session(&self) -> BoxFuture<'static, Result<(), EraseError>> {
        // A commit or a trim must not be cancelled with the caller.
        let task = tokio::spawn(self.inner.clone().erase_session());
        Box::pin(async { task.await.map_err(|_| StreamError::unavailable("the erasure task failed"))? })
    }
}

impl Eraser<'_> {
    /// Relocates until a view refers to no object with deleted data. One object's failure does not stop the others.
    pub fn rewrite(&mut self) -> BoxFuture<'_, Result<(), EraseError>> {
        Box::pin(async {
            let (mut lost, mut skipped, mut idle_rounds) = (BTreeSet::new(), BTreeSet::new(), 0);
            // Otherwise these runs would look like live data.
            while self.inner.drop_runs().await? {}
            loop {
                let view = self.inner.log.view();
                let checked = self.check(&view).await;
                let mut objects = self.affected.clone();
                objects.retain(|object| !lost.contains(object) && !skipped.contains(object));
                if objects.is_empty() || idle_rounds == MAX_IDLE_ROUNDS {
                    checked?;
                    let name = |object: &ObjectKey| layout::data(*object).to_string();
                    return match (self.affected.intersection(&lost).next(), self.affected.first()) {
                        (Some(object), _) => Err(EraseError::Lost(name(object))),
                        (None, Some(object)) => Err(EraseError::NotRewritten(name(object))),
                        (None, None) => Ok(()),
                    };
                }
                let mut live = self.inner.env.blocking(move || live_pieces(&view, &objects)).await;
                idle_rounds += 1;
                while !live.is_empty() {
                    let _lock = self.inner.rewrite_lock.lock().await;
                    let (batch, before) = (self.inner.next_relocation(&mut live), self.progress.rewritten);
                    let has_moved = self.inner.relocate_batch(&batch, &mut lost, &mut skipped).await?;
                    self.progress.copied_bytes += batch.iter().map(|it| it.piece.bytes()).sum::<u64>();
                    self.count_rewritten(&self.inner.log.view());
                    if has_moved || self.progress.rewritten > before {
                        idle_rounds = 0;
                    }
                }
            }
        })
    }

    /// Finds the affected objects among those that `view` refers to. Stops at the first unavailable index.
    async fn check(&mut self, view: &Arc<View>) -> Result<(), ReadError> {
        let (scanned, deleted) = (view.clone(), self.deleted.clone());
        let objects = self.inner.env.blocking(move || references(&scanned, &deleted)).await;
        self.sizes.0.retain(|object, _| objects.contains_key(object));
        let mut unknown = Vec::new();
        for (object, references) in objects {
            if references.has_deleted_bytes {
                self.add_affected(object);
            } else if self.sizes.0.get(&object) != Some(&references.bytes)
                && !self.clean.contains(&object)
                && !self.affected.contains(&object)
            {
                unknown.push(object);
            }
        }
        self.progress.unchecked = unknown.len() as u64;
        self.count_rewritten(view);
        let store = &self.inner.stores.main;
        let reads =
            stream::iter(unknown).map(|object| async move { (object, read_index(store, object).await) });
        let mut reads = reads.buffer_unordered(CONCURRENCY);
        while let Some((object, index)) = reads.next().await {
            match index {
                Ok(index) if !index.entries.iter().any(|entry| self.deleted.affects_entry(entry)) => {
                    self.sizes.0.insert(object, index.entries.iter().map(entry_bytes).sum());
                    self.clean.insert(object);
                }
                Err(error) if !error.is_loss() => return Err(error),
                // Without its index, an object may hold anything.
                Ok(_) | Err(_) => self.add_affected(object),
            }
            self.progress.unchecked -= 1;
            (self.report)(self.progress);
        }
        Ok(())
    }

    fn add_affected(&mut self, object: ObjectKey) {
        self.progress.found += u64::from(self.affected.insert(object));
    }

    fn count_rewritten(&mut self, view: &View) {
        self.affected.retain(|object| view.refers_to(*object));
        self.progress.rewritten = self.progress.found - self.affected.len() as u64;
        (self.report)(self.progress);
    }
}

/// Scans every run.
fn references(view: &View, deleted: &Deleted) -> BTreeMap<ObjectKey, References> {
    let mut objects = BTreeMap::<ObjectKey, References>::new();
    for stream in view.all_streams() {
        for run in stream.runs.iter() {
            let references = objects.entry(run.object).or_default();
            references.bytes += run.bytes();
            references.has_deleted_bytes |= run.start < stream.start && deleted.affects_run(stream.id, run);
        }
        if let Some(checkpoint) = stream.checkpoint {
            objects.entry(checkpoint.object).or_default().bytes += u64::from(checkpoint.len);
        }
    }
    objects
}

fn entry_bytes(entry: &Entry) -> u64 {
    entry.run.map_or(0, |run| run.bytes()) + entry.checkpoint.map_or(0, |it| u64::from(it.len))
}

impl Inner {
    async fn erase_session(self: Arc<Self>) -> Result<(), EraseError> {
        let deadline = self.env.clock.monotonic() + SESSION_TIMEOUT;
        self.barrier().await?;
        // Rewrites, recoveries and commits that began with an older view can still upload deleted bytes.
        drop(self.rewrite_lock.lock().await);
        while !self.recoveries().is_empty() {
            self.pause(deadline, "recovering another session's WAL").await?;
        }
        let end = cut_wal(&self.wal).await?;
        loop {
            self.commit_all().await?;
            if self.applied_trim().is_some_and(|trim| trim >= end) {
                break;
            }
            self.pause(deadline, "committing the WAL").await?;
        }
        loop {
            self.trim_wal().await;
            if is_wal_erased(&self.wal, end).await && self.delete_orphans().await {
                return Ok(());
            }
            self.pause(deadline, "deleting the WAL and unused objects").await?;
        }
    }

    async fn pause(&self, deadline: Duration, step: &'static str) -> Result<(), EraseError> {
        self.check_session()?;
        if self.remaining(deadline).is_zero() {
            return Err(EraseError::Timeout(step));
        }
        self.env.clock.sleep(RETRY_DELAY).await;
        Ok(())
    }
}
