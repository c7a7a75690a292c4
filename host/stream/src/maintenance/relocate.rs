//! Copies live data out of sparse objects so that they can be deleted.
//!
//! Streams share objects, so one long-lived stream would pin the trimmed or deleted bytes of the others.
//! Relocation does not change contents, so any node may run it regardless of ownership; the leader does. It
//! copies only a fraction of what it frees, so it terminates.

use crate::api::StreamError;
use crate::write::commit::OBJECT_BYTES;
use crate::{Inner, Streams};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use headwater_env::add;
use headwater_metadata::{
    Command, Moved, ObjectKey, Outcome, Piece, Position, Run, StreamEpoch, StreamId, StreamRun, View,
};
use headwater_store::compact::AT_ONCE;
use headwater_store::object::{self, ReadError, Writer};
use std::collections::BTreeSet;

/// Alias of [`LostObjects`].
pub use self::LostObjects as Lost;

/// An object is sparse when at most one in this many bytes is live.
const SPARSE_RATIO: u64 = 4;
/// Minimum reclaimable bytes for a round.
const MIN_RECLAIM_BYTES: u64 = 1 << 20;
/// Maximum runs and checkpoints per round.
const MAX_PIECES: usize = 2_000;

/// Objects with lost data. Relocation skips them, and they stay until they are unreferenced.
#[derive(Default)]
pub struct LostObjects(BTreeSet<ObjectKey>);

/// A run or checkpoint that a stream still references.
#[derive(Clone, Copy)]
struct LivePiece {
    stream: StreamId,
    epoch: StreamEpoch,
    end: Position,
    piece: Piece,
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
        let live = self.env.blocking(move || live_pieces(&view, &objects)).await;
        let reads: Vec<_> = live.iter().map(|it| self.read_piece(it.piece)).collect();
        let read: Vec<_> = stream::iter(reads).buffered(AT_ONCE).collect().await;
        // The command carries each run's original timestamp.
        let mut writer = Writer::new(0);
        let mut copied = Vec::new();
        for (it, read) in live.iter().zip(read) {
            let bytes = match read {
                Ok(bytes) => bytes,
                Err(error) => {
                    let unread = if error.is_loss() { &mut *lost } else { &mut *skipped };
                    unread.insert(it.piece.object());
                    continue;
                }
            };
            copied.push(it);
            match &it.piece {
                Piece::Run(run) => writer.add(it.stream, it.epoch, run.start, [bytes], None, false),
                Piece::Checkpoint(_) => writer.add(it.stream, it.epoch, it.end, [], Some(bytes), false),
            }
        }
        if copied.is_empty() {
            return Ok(false);
        }
        let object = writer.finish(&self.keys);
        let _guard = self.guard_objects([object.key]);
        let put = object::put(&self.store, &object).await;
        put.map_err(|error| StreamError::Store(error.to_string().into()))?;
        let moved: Vec<Moved> =
            copied.iter().zip(&object.runs).filter_map(|(it, to)| moved(it, to)).collect();
        let count = moved.len() as u64;
        let outcome = self.settle(Command::Relocate { moved }).await?;
        let applied = matches!(outcome, Outcome::Applied(_)) && self.log.view().refers_to(object.key);
        if applied {
            add(&self.counters.relocated, count);
        }
        Ok(applied)
    }

    async fn read_piece(&self, piece: Piece) -> Result<Bytes, ReadError> {
        // The semaphore is never closed.
        let _permit = self.rewrite_permits.acquire().await;
        match &piece {
            Piece::Run(run) => object::read_run(&self.store, run).await,
            Piece::Checkpoint(checkpoint) => object::read_checkpoint(&self.store, checkpoint).await,
        }
    }
}

/// Returns the live pieces of `objects`, as many as fit into one new object.
fn live_pieces(view: &View, objects: &BTreeSet<ObjectKey>) -> Vec<LivePiece> {
    let mut bytes = 0;
    let pieces = view.pieces_in(|object| objects.contains(&object)).take_while(|(_, piece)| {
        let fits = bytes < OBJECT_BYTES;
        bytes += piece.bytes();
        fits
    });
    pieces
        .take(MAX_PIECES)
        .map(|(stream, piece)| LivePiece { stream: stream.id, epoch: stream.epoch, end: stream.end, piece })
        .collect()
}

/// Describes a piece's new location, preserving its timestamp.
fn moved(it: &LivePiece, current: &StreamRun) -> Option<Moved> {
    let to = match &it.piece {
        Piece::Run(from) => Piece::Run(Run { written: from.written, ..current.run? }),
        Piece::Checkpoint(_) => Piece::Checkpoint(current.checkpoint?),
    };
    Some(Moved { stream: it.stream, from: it.piece, to })
}
