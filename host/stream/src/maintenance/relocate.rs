//! Copies live data out of sparse objects so that they can be deleted.
//!
//! Streams share objects, so one long-lived stream would pin the trimmed or deleted bytes of the others.
//! Relocation does not change contents, so any node may run it regardless of ownership; the leader does. It
//! copies only a fraction of what it frees, so it terminates. From cluster version 17, it leaves out the deleted
//! parts of a run.

use super::rewrite::{BatchCapacity, MAX_INPUTS};
use crate::api::StreamError;
use crate::{Inner, Streams};
use headwater_env::add;
use headwater_metadata::version::V17;
use headwater_metadata::{
    Command, Moved, ObjectKey, Piece, Position, Run, StreamEpoch, StreamId, StreamRun, View,
};
use headwater_store::object::Writer;
use std::collections::BTreeSet;
use std::ops::Range;

pub use crate::compat::Lost;

/// An object is sparse when at most one in this many bytes is live.
const SPARSE_RATIO: u64 = 4;
/// Minimum reclaimable bytes for a round.
const MIN_RECLAIM_BYTES: u64 = 1 << 20;

/// Objects with lost data. Relocation skips them, and they stay until they are unreferenced.
#[derive(Default)]
pub struct LostObjects(BTreeSet<ObjectKey>);

/// A run or checkpoint that a stream still references.
#[derive(Clone, Copy)]
pub(super) struct LivePiece {
    stream: StreamId,
    epoch: StreamEpoch,
    end: Position,
    pub piece: Piece,
}

impl Streams {
    /// Relocates until too little remains to reclaim.
    pub async fn relocate(&self, lost: &mut LostObjects) {
        let mut skipped = BTreeSet::new();
        loop {
            match self.inner.relocate(&mut lost.0, &mut skipped).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    tracing::debug!(%error, "failed to relocate sparse objects; will retry");
                    return;
                }
            }
        }
    }
}

impl Inner {
    /// Runs one round and returns true if anything moved. `skipped` collects objects that were unreadable in
    /// this pass.
    async fn relocate(
        &self,
        lost: &mut BTreeSet<ObjectKey>,
        skipped: &mut BTreeSet<ObjectKey>,
    ) -> Result<bool, StreamError> {
        let view = self.log.view();
        lost.retain(|object| view.refers_to(*object));
        let sparse = view.sparse(SPARSE_RATIO).filter(|(it, _)| !lost.contains(it) && !skipped.contains(it));
        let (objects, dead): (BTreeSet<ObjectKey>, Vec<u64>) = sparse.unzip();
        if dead.iter().sum::<u64>() < MIN_RECLAIM_BYTES {
            return Ok(false);
        }
        let mut live = self.env.blocking(move || live_pieces(&view, &objects)).await;
        let mut progressed = false;
        while !live.is_empty() {
            let _lock = self.rewrite_lock.lock().await;
            let batch = self.next_relocation(&mut live);
            progressed |= self.relocate_batch(&batch, lost, skipped).await?;
        }
        Ok(progressed)
    }

    /// Takes a batch from the end of `live`, and orders it by stream for compaction.
    pub(super) fn next_relocation(&self, live: &mut Vec<LivePiece>) -> Vec<LivePiece> {
        let view = self.log.view();
        let (mut batch, mut capacity) = (Vec::new(), BatchCapacity::new(self.stores.main.memory()));
        while !capacity.is_full()
            && let Some(it) = live.pop()
        {
            if view.refers_to(it.piece.object()) {
                capacity.add(1, it.piece.bytes());
                batch.push(it);
            }
        }
        batch.reverse();
        batch.sort_by_key(|it| it.stream);
        batch
    }

    /// Copies `live` into one new object. Returns true if anything moved.
    pub(super) async fn relocate_batch(
        &self,
        live: &[LivePiece],
        lost: &mut BTreeSet<ObjectKey>,
        skipped: &mut BTreeSet<ObjectKey>,
    ) -> Result<bool, StreamError> {
        let pieces: Vec<_> = live.iter().map(|it| (it.stream, it.piece)).collect();
        let read = self.read_batch(pieces).await;
        // The command carries each run's original timestamp.
        let mut writer = Writer::new(0);
        let (view, mut copied) = (self.log.view(), Vec::new());
        for (it, read) in live.iter().zip(read) {
            let (bytes, times) = match read {
                Ok(contents) => contents,
                Err(error) => {
                    let unread = if error.is_loss() { &mut *lost } else { &mut *skipped };
                    unread.insert(it.piece.object());
                    continue;
                }
            };
            let Piece::Run(run) = &it.piece else {
                writer.add(it.stream, it.epoch, it.end, [], Some(bytes), false);
                copied.push(it);
                continue;
            };
            for part in parts_to_copy(&view, it.stream, run) {
                let [from, to] = [part.start, part.end].map(|at| (at.0 - run.start.0) as usize);
                writer.add(it.stream, it.epoch, part.start, [bytes.slice(from..to)], None, false);
                writer.set_times(times.slice(part));
                copied.push(it);
            }
        }
        if copied.is_empty() {
            return Ok(false);
        }
        let object = writer.finish(&self.keys);
        let moved: Vec<Moved> =
            copied.iter().zip(&object.runs).filter_map(|(it, to)| moved(it, to)).collect();
        let (key, count) = (object.key, moved.len() as u64);
        self.install(object, Command::Relocate { moved }).await?;
        let applied = self.log.view().refers_to(key);
        if applied {
            add(&self.counters.relocated, count);
        }
        Ok(applied)
    }
}

/// Returns live pieces of `objects`, grouped by object so that each is read once. The scan visits every
/// stream, so it collects enough for several batches.
pub(super) fn live_pieces(view: &View, objects: &BTreeSet<ObjectKey>) -> Vec<LivePiece> {
    let mut live: Vec<_> = view
        .pieces_in(|object| objects.contains(&object))
        .take(MAX_INPUTS)
        .map(|(stream, piece)| LivePiece { stream: stream.id, epoch: stream.epoch, end: stream.end, piece })
        .collect();
    live.sort_by_key(|it| it.piece.object());
    live
}

/// The parts of a run that can still be read, or one empty part.
fn parts_to_copy(view: &View, id: StreamId, run: &Run) -> Vec<Range<Position>> {
    let Some(stream) = view.stream(id).filter(|it| run.start < it.start && view.version() >= V17) else {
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
