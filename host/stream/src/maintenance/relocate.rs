//! Copies live data out of sparse objects so that they can be deleted.
//!
//! Streams share objects, so one long-lived stream would pin the trimmed or deleted bytes of the others.
//! Relocation does not change contents, so any node may run it regardless of ownership; the leader does. It
//! copies only a fraction of what it frees, so it terminates. It leaves out the deleted parts of a run, which
//! also serves to cut the runs that are kept for forks.

use super::Maintenance;
use super::live::{LivePiece, Source, live_pieces};
use super::rewrite::{BatchCapacity, CONCURRENCY};
use super::surplus;
use crate::Streams;
use crate::api::StreamError;
use futures_util::stream::{self, StreamExt};
use headwater_node_env::add;
use headwater_node_metadata::{Command, Moved, ObjectKey, Piece, Position, Run, StreamId, StreamRun, View};
use headwater_node_store::object::{Index, ReadError, Writer, read_full_index, read_times};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Minimum reclaimable bytes for a round.
const MIN_RECLAIM_BYTES: u64 = 1 << 20;
/// Objects whose indexes are in memory at once.
pub(super) const PAGE_SIZE: usize = 64;
/// Maximum objects that a round packs together.
const MAX_SOURCES: usize = 4_096;
/// A round stops reading indexes when it has this many live pieces.
const MAX_LIVE_PIECES: usize = 40_000;

/// Objects with lost data. Relocation skips them, and they stay until they are unreferenced.
#[derive(Default)]
pub struct LostObjects(BTreeSet<ObjectKey>);

/// How the copied pieces are grouped into new objects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Packing {
    /// As few objects as possible.
    Dense,
    /// One for each old object. The more streams an object has, the sooner one of them is deleted, so packing
    /// would make each erasure more expensive than the one before.
    Unchanged,
}

/// The objects that a pass could not read.
pub(super) struct Unread<'a> {
    pub lost: &'a mut BTreeSet<ObjectKey>,
    /// Objects that are not lost, but could not be read this time.
    pub skipped: BTreeSet<ObjectKey>,
}

impl Unread<'_> {
    pub(crate) fn contains(&self, object: ObjectKey) -> bool {
        self.lost.contains(&object) || self.skipped.contains(&object)
    }
}

impl Streams {
    /// Relocates until too little remains to reclaim.
    pub async fn relocate(&self, lost: &mut LostObjects) {
        let mut unread = Unread { lost: &mut lost.0, skipped: BTreeSet::new() };
        loop {
            match self.maintenance.relocate(&mut unread).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    tracing::debug!(%error, "failed to relocate sparse objects; will retry");
                    return;
                }
            }
        }
    }

    /// Cuts the runs of trimmed and deleted sources to what they or their forks can read. It visits a limited number
    /// of streams, beginning at `from`, and returns where to continue.
    pub async fn cut_sources(&self, from: StreamId, lost: &mut LostObjects) -> StreamId {
        let view = self.inner.log.view();
        if view.next_trimmed_source(from).is_none() {
            return StreamId::default();
        }
        let surplus = self.inner.env.blocking(move || surplus::search(&view, from)).await;
        let mut unread = Unread { lost: &mut lost.0, skipped: BTreeSet::new() };
        if let Err(error) = self.maintenance.cut(surplus.pieces, &mut unread).await {
            tracing::debug!(%error, "failed to cut the runs that are kept for forks; will retry");
        }
        surplus.next
    }
}

impl Maintenance {
    /// Copies the readable parts of runs, and leaves the rest of their objects in place.
    async fn cut(&self, pieces: Vec<LivePiece>, unread: &mut Unread<'_>) -> Result<(), StreamError> {
        let readable = pieces.into_iter().filter_map(|it| match it.piece {
            Piece::Run(run) if !unread.contains(run.object) => Some((run, it)),
            _ => None,
        });
        let (runs, pieces): (Vec<Run>, Vec<LivePiece>) = readable.unzip();
        let times = read_times(&self.inner.stores.main, &runs).await;
        let timed = pieces
            .into_iter()
            .zip(times)
            .filter_map(|(it, times)| Some(LivePiece { times: times.ok()?, ..it }));
        self.copy(timed.collect(), Packing::Dense, unread).await.map(drop)
    }

    /// Runs one round and returns true if anything moved.
    async fn relocate(&self, unread: &mut Unread<'_>) -> Result<bool, StreamError> {
        let view = self.inner.log.view();
        unread.lost.retain(|object| view.refers_to(*object));
        let sparse = view.sparse_objects().filter(|object| !unread.contains(*object));
        let objects: Vec<ObjectKey> = sparse.take(MAX_SOURCES).collect();
        let dead: u64 = objects.iter().map(|object| view.dead_bytes(*object)).sum();
        if dead < MIN_RECLAIM_BYTES && objects.len() < MAX_SOURCES {
            return Ok(false);
        }
        drop(view);
        let mut live = Vec::new();
        for page in objects.chunks(PAGE_SIZE) {
            let mut sources = Vec::new();
            for (object, index) in self.read_indexes(page).await {
                match index {
                    Ok(index) => sources.push(Source { object, index, owner: None }),
                    Err(_) => drop(unread.skipped.insert(object)),
                }
            }
            live.extend(self.find_live(sources).await);
            if live.len() >= MAX_LIVE_PIECES {
                break;
            }
        }
        Ok(self.copy(live, Packing::Dense, unread).await?.has_moved)
    }

    /// Reads the index of each object, in order. A lost index is `None`.
    pub(super) async fn read_indexes(
        &self,
        objects: &[ObjectKey],
    ) -> Vec<(ObjectKey, Result<Option<Index>, ReadError>)> {
        let reads = stream::iter(objects.to_vec()).map(|object| async move {
            match read_full_index(&self.inner.stores.main, object).await {
                Err(error) if error.is_loss() => (object, Ok(None)),
                read => (object, read.map(Some)),
            }
        });
        reads.buffered(CONCURRENCY).collect().await
    }

    pub(super) async fn find_live(&self, sources: Vec<Source>) -> Vec<LivePiece> {
        let view = self.inner.log.view();
        self.inner.env.blocking(move || live_pieces(&view, &sources)).await
    }

    /// Copies pieces into new objects, in as many batches as it takes.
    pub(super) async fn copy(
        &self,
        mut live: Vec<LivePiece>,
        packing: Packing,
        unread: &mut Unread<'_>,
    ) -> Result<Copied, StreamError> {
        let mut copied = Copied::default();
        while !live.is_empty() {
            let _lock = self.rewrite_lock.lock().await;
            let batch = self.next_relocation(&mut live);
            copied.has_moved |= self.relocate_batch(&batch, packing, unread).await?;
            copied.bytes += batch.iter().map(|it| it.piece.bytes()).sum::<u64>();
        }
        Ok(copied)
    }

    /// Takes a batch from the end of `live`, and orders it by stream for compaction.
    fn next_relocation(&self, live: &mut Vec<LivePiece>) -> Vec<LivePiece> {
        let view = self.inner.log.view();
        let mut batch = Vec::new();
        let mut capacity = BatchCapacity::new(self.inner.stores.main.memory());
        while !capacity.is_full()
            && let Some(it) = live.pop()
        {
            // An erasure waits for the lock, so that no later copy has data that was deleted before it began.
            let stream = view.peek_stream(it.stream);
            if stream.is_some_and(|stream| view.live_piece(&stream, it.piece).is_some()) {
                capacity.add(1, it.piece.bytes());
                batch.push(it);
            }
        }
        batch.reverse();
        batch.sort_by_key(|it| it.stream);
        batch
    }

    /// Copies `live` with one command. Returns true if anything moved.
    async fn relocate_batch(
        &self,
        live: &[LivePiece],
        packing: Packing,
        unread: &mut Unread<'_>,
    ) -> Result<bool, StreamError> {
        let read = self.read_bytes(live.iter().map(|it| (it.stream, it.piece)).collect()).await;

        let view = self.inner.log.view();
        let mut outputs = BTreeMap::new();
        for (it, read) in live.iter().zip(read) {
            let source = it.piece.object();
            let bytes = match read {
                Ok(bytes) => bytes,
                Err(error) => {
                    let objects = if error.is_loss() { &mut *unread.lost } else { &mut unread.skipped };
                    objects.insert(source);
                    continue;
                }
            };

            // The command carries each run's original timestamp.
            let output = outputs.entry((packing == Packing::Unchanged).then_some(source));
            let (writer, copied) = output.or_insert_with(|| (Writer::new(0), Vec::new()));
            let Piece::Run(run) = &it.piece else {
                writer.add(it.stream, it.epoch, it.end, [], Some(bytes), false);
                copied.push(it);
                continue;
            };
            for part in parts_to_copy(&view, it.stream, run) {
                let [from, to] = [part.start, part.end].map(|at| (at.0 - run.start.0) as usize);
                writer.add(it.stream, it.epoch, part.start, [bytes.slice(from..to)], None, false);
                writer.set_times(it.times.slice(part));
                copied.push(it);
            }
        }

        let mut objects = Vec::new();
        let mut moves = Vec::new();
        for (writer, copied) in outputs.into_values() {
            let object = writer.finish(&self.inner.keys);
            moves.extend(copied.iter().zip(&object.runs).filter_map(|(it, to)| moved(it, to)));
            objects.push(object);
        }
        if objects.is_empty() {
            return Ok(false);
        }

        let targets: Vec<ObjectKey> = moves.iter().map(|it| it.to.object()).collect();
        self.install(objects, Command::Relocate { moved: moves }).await?;
        let view = self.inner.log.view();
        let count = targets.into_iter().filter(|object| view.refers_to(*object)).count();
        add(&self.inner.counters.relocated, count as u64);
        Ok(count > 0)
    }
}

/// The result of [`Maintenance::copy`].
#[derive(Default)]
pub(super) struct Copied {
    pub has_moved: bool,
    /// The size of the pieces.
    pub bytes: u64,
}

/// The parts of a run that can still be read, or one empty part.
fn parts_to_copy(view: &View, id: StreamId, run: &Run) -> Vec<Range<Position>> {
    let Some(stream) = view.stream(id).filter(|stream| run.start < stream.start) else {
        return Vec::from([run.start..run.end]);
    };
    let parts =
        view.retained_ranges(stream).into_iter().map(|it| it.start.max(run.start)..it.end.min(run.end));
    let parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
    if parts.is_empty() { Vec::from([run.start..run.start]) } else { parts }
}

/// Describes a piece's new location, preserving its timestamp.
fn moved(it: &LivePiece, current: &StreamRun) -> Option<Moved> {
    let to = match &it.piece {
        Piece::Run(from) => {
            let empty = Run { end: from.start, ..*from };
            Piece::Run(Run { written: from.written, ..current.run.unwrap_or(empty) })
        }
        Piece::Checkpoint(_) => Piece::Checkpoint(current.checkpoint?),
    };
    Some(Moved { stream: it.stream, from: it.piece, to })
}
