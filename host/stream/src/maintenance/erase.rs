//! A session's two parts in an erasure: it relocates the objects that hold deleted data, and deletes its own
//! copies. The control loop orders them. See `docs/design/lifecycle.md`.

use super::Maintenance;
use super::deleted;
use super::live::Source;
use super::relocate::{PAGE_SIZE, Packing, Unread};
use crate::Streams;
use crate::api::StreamError;
use futures_util::future::{join, join_all};
use headwater_node_env::BoxFuture;
use headwater_node_metadata::erasure::{Checked, ErasureCommand, MAX_REMNANTS};
use headwater_node_metadata::objects::ObjectRange;
use headwater_node_metadata::{Command, ObjectKey, StreamId, View};
use headwater_node_store::object::{Index, ReadError};
use headwater_node_store::{CutError, cut_wal, is_wal_erased, layout};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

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

/// Rewrites the objects that hold data which was deleted as of one view.
///
/// It judges all objects by that view, so it ends however much is deleted meanwhile.
pub struct Eraser<'a> {
    maintenance: &'a Maintenance,
    deleted: Arc<View>,
    affected: BTreeSet<ObjectKey>,
    progress: Progress,
    report: &'a (dyn Fn(Progress) + Sync),
}

/// One pass over the objects that may hold deleted data in a view.
struct Round {
    view: Arc<View>,
    /// Objects with a referenced run that is partly deleted, each with its stream.
    trimmed: BTreeMap<ObjectKey, StreamId>,
    /// Whether it found deleted data in an object that can be read.
    has_found: bool,
    has_moved: bool,
}

/// Objects whose indexes are read together.
#[derive(Default)]
struct Page {
    objects: Vec<ObjectKey>,
    /// The unchecked ranges that end in this page.
    done: Vec<ObjectRange>,
}

impl Streams {
    /// Prepares to erase what is deleted in `view`.
    pub fn eraser<'a>(&'a self, view: Arc<View>, report: &'a (dyn Fn(Progress) + Sync)) -> Eraser<'a> {
        let (affected, progress) = Default::default();
        Eraser { maintenance: &self.maintenance, deleted: view, affected, progress, report }
    }

    /// Deletes this session's copies of what was deleted before the call: in its WAL, and in objects that it
    /// uploaded but the metadata does not know.
    pub fn erase_session(&self) -> BoxFuture<'static, Result<(), EraseError>> {
        // A commit or a trim must not be cancelled with the caller.
        let task = tokio::spawn(self.maintenance.clone().erase_session());
        Box::pin(async { task.await.map_err(|_| StreamError::unavailable("the erasure task failed"))? })
    }
}

impl Eraser<'_> {
    /// Relocates until a view refers to no object with deleted data. One object's failure does not stop the others.
    pub fn rewrite(&mut self) -> BoxFuture<'_, Result<(), EraseError>> {
        Box::pin(async {
            let mut lost = BTreeSet::new();
            let mut unread = Unread { lost: &mut lost, skipped: BTreeSet::new() };
            let mut idle_rounds = 0;
            while idle_rounds < MAX_IDLE_ROUNDS {
                // First drop the runs that trims and deletions have left, because they still refer to their objects.
                while self.maintenance.drop_runs().await? {}
                let before = self.progress.rewritten;
                let round = self.round(&mut unread).await?;
                if !round.has_found {
                    break;
                }
                let has_progressed = round.has_moved || self.progress.rewritten > before;
                idle_rounds = if has_progressed { 0 } else { idle_rounds + 1 };
            }
            let name = |object: &ObjectKey| layout::data(*object).to_string();
            match (self.affected.intersection(&lost).next(), self.affected.first()) {
                (Some(object), _) => Err(EraseError::Lost(name(object))),
                (None, Some(object)) => Err(EraseError::NotRewritten(name(object))),
                (None, None) if idle_rounds < MAX_IDLE_ROUNDS => Ok(()),
                (None, None) => Err(EraseError::Timeout("rewriting data objects")),
            }
        })
    }

    /// Checks and rewrites the objects that the current view refers to. Stops at the first unavailable index.
    async fn round(&mut self, unread: &mut Unread<'_>) -> Result<Round, EraseError> {
        let view = self.maintenance.inner.log.view();
        let earlier = self.deleted.clone();
        let current = view.clone();
        let count = move || {
            let unchecked: usize = pages(&current).map(|page| page.objects.len()).sum();
            (deleted::with_trimmed_runs(&earlier, &current), unchecked)
        };
        let (trimmed, unchecked) = self.maintenance.inner.env.blocking(count).await;
        self.progress.unchecked = (trimmed.len() + unchecked) as u64;
        self.count_rewritten();
        let objects: Vec<ObjectKey> = trimmed.keys().copied().collect();
        let mut round = Round { view: view.clone(), trimmed, has_found: false, has_moved: false };
        for objects in objects.chunks(PAGE_SIZE) {
            self.erase_page(&mut round, objects, unread).await?;
            self.progress.unchecked -= objects.len() as u64;
        }
        for Page { mut objects, done } in pages(&view) {
            self.progress.unchecked -= objects.len() as u64;
            let is_trimmed = |object: &mut ObjectKey| round.trimmed.contains_key(object);
            let erased: Vec<ObjectKey> = objects.extract_if(.., is_trimmed).collect();
            let mut checked = self.erase_page(&mut round, &objects, unread).await?;
            checked.again.extend(erased);
            checked.done = done;
            self.record(checked).await?;
        }
        Ok(round)
    }

    /// Reads the indexes of `objects`, and rewrites those that hold deleted data.
    async fn erase_page(
        &mut self,
        round: &mut Round,
        objects: &[ObjectKey],
        unread: &mut Unread<'_>,
    ) -> Result<Checked, EraseError> {
        let mut sources = Vec::new();
        for (object, index) in self.maintenance.read_indexes(objects).await {
            sources.push(Source { object, index: index?, owner: round.trimmed.get(&object).copied() });
        }

        let earlier = self.deleted.clone();
        let view = round.view.clone();
        let findings =
            self.maintenance.inner.env.blocking(move || Findings::of(&earlier, &view, sources)).await;
        let Findings { mut affected, checked } = findings;

        for source in &affected {
            self.progress.found += u64::from(self.affected.insert(source.object));
        }
        (self.report)(self.progress);

        affected.retain(|source| !unread.contains(source.object));
        if !affected.is_empty() {
            let live = self.maintenance.find_live(affected).await;
            let copied = self.maintenance.copy(live, Packing::Unchanged, unread).await?;
            self.progress.copied_bytes += copied.bytes;
            round.has_found = true;
            round.has_moved |= copied.has_moved;
            self.count_rewritten();
        }
        Ok(checked)
    }

    /// Tells the metadata what was checked. The last command has the ranges, so a crash loses no remnant.
    async fn record(&self, mut checked: Checked) -> Result<(), StreamError> {
        let propose =
            |checked| self.maintenance.inner.propose(Command::Erasure(ErasureCommand::Check(checked)));
        while let Some(excess) = checked.remnants.len().checked_sub(MAX_REMNANTS).filter(|it| *it > 0) {
            let remnants = checked.remnants.split_off(excess);
            let sizes = std::mem::take(&mut checked.sizes);
            propose(Checked { index: checked.index, remnants, sizes, ..Checked::default() }).await?;
        }
        propose(checked).await.map(drop)
    }

    fn count_rewritten(&mut self) {
        let view = self.maintenance.inner.log.view();
        self.affected.retain(|object| view.refers_to(*object));
        self.progress.rewritten = self.progress.found - self.affected.len() as u64;
        (self.report)(self.progress);
    }
}

/// The unchecked objects of a view, each once and in order.
fn pages(view: &View) -> impl Iterator<Item = Page> + Send {
    let mut ranges = view.unchecked().peekable();
    let mut last = None;
    std::iter::from_fn(move || {
        let mut page = Page::default();
        while page.objects.len() < PAGE_SIZE
            && page.done.len() < PAGE_SIZE
            && let Some(&range) = ranges.peek()
        {
            match view.objects_in(range, last).next() {
                Some(object) => {
                    page.objects.push(object);
                    last = Some(object);
                }
                None => page.done.extend(ranges.next()),
            }
        }
        (!page.objects.is_empty() || !page.done.is_empty()).then_some(page)
    })
}

/// What the indexes of a page show.
#[derive(Default)]
struct Findings {
    /// The objects that this erasure must rewrite.
    affected: Vec<Source>,
    checked: Checked,
}

impl Findings {
    /// `earlier` is the view that the erasure began with.
    fn of(earlier: &View, view: &View, sources: Vec<Source>) -> Findings {
        let mut findings = Findings::default();
        findings.checked.index = view.index();
        for source in sources {
            // Without its index, an object may hold anything.
            match source.index.as_ref().filter(|_| source.owner.is_none()) {
                Some(index) if !deleted::holds_deleted_data(earlier, index) => {
                    findings.add_clean(view, source.object, index);
                }
                _ => {
                    findings.checked.again.push(source.object);
                    findings.affected.push(source);
                }
            }
        }
        findings
    }

    fn add_clean(&mut self, view: &View, object: ObjectKey, index: &Index) {
        if deleted::holds_deleted_data(view, index) {
            // That was deleted during this erasure, and is left to the next.
            self.checked.again.push(object);
            return;
        }

        let size = deleted::size(index);
        if size > view.object_bytes(object) {
            self.checked.sizes.push((object, size));
        }
        self.checked.remnants.extend(deleted::remnants(view, object, index));
    }
}

impl Maintenance {
    async fn erase_session(self: Arc<Self>) -> Result<(), EraseError> {
        let checks = join_all(self.inner.stores.all().map(|store| store.check_versioning()));
        let (erased, _) = join(self.erase_copies(), checks).await;
        erased
    }

    async fn erase_copies(&self) -> Result<(), EraseError> {
        let deadline = self.inner.env.clock.monotonic() + SESSION_TIMEOUT;
        self.inner.barrier().await?;
        // Rewrites, recoveries and commits that began with an older view can still upload deleted bytes.
        let rewritten = self.inner.env.timeout_at(deadline, self.rewrite_lock.lock()).await;
        drop(rewritten.ok_or(EraseError::Timeout("waiting for a compaction"))?);
        while !self.inner.recoveries().is_empty() {
            self.pause(deadline, "recovering another session's WAL").await?;
        }
        let end = cut_wal(&self.inner.wal).await?;
        loop {
            self.inner.commit_all().await?;
            if self.inner.applied_trim().is_some_and(|trim| trim >= end) {
                break;
            }
            self.pause(deadline, "committing the WAL").await?;
        }
        // A copy of a data object that is still in flight could arrive after the object's deletion.
        let arrived = self.inner.env.timeout_at(deadline, self.inner.stores.main.wait_for_copies()).await;
        arrived.ok_or(EraseError::Timeout("waiting for uploads in flight"))?;
        loop {
            self.inner.trim_wal().await;
            if let Some(main) = self.inner.deleter.prepare().await
                && is_wal_erased(&self.inner.wal, &self.inner.stores.pinned_wal(main), end).await
                && self.delete_orphans().await
            {
                return Ok(());
            }
            self.pause(deadline, "deleting the WAL and unused objects").await?;
        }
    }

    async fn pause(&self, deadline: Duration, step: &'static str) -> Result<(), EraseError> {
        self.inner.check_session()?;
        if self.inner.remaining(deadline).is_zero() {
            return Err(EraseError::Timeout(step));
        }
        self.inner.env.clock.sleep(RETRY_DELAY).await;
        Ok(())
    }
}
