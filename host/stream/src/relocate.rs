//! Copies what is still needed out of data objects that are mostly dead, so that the store can delete them.
//!
//! Many streams share an object: one that is kept for ever would keep the bytes of all others, however long
//! they are trimmed or deleted. Any node may copy, whoever owns the streams, since their contents stay what
//! they are; the leader does it. What is copied is a part of what that frees, so there is an end to it.

use super::api::StreamError;
use super::commit::OBJECT_BYTES;
use super::{Inner, Streams};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use headwater_env::add;
use headwater_metadata::{
    Command, Moved, ObjectKey, Outcome, Piece, Position, Run, StreamEpoch, StreamId, StreamRun, View,
};
use headwater_store::compact::AT_ONCE;
use headwater_store::object::{self, ReadError, Writer};
use std::collections::BTreeSet;

/// An object is copied from when at most one byte in so many is needed.
const TIMES: u64 = 4;
/// So many bytes have to become free for a round.
const WORTH: u64 = 1 << 20;
/// Runs and checkpoints of one round.
const MOST: usize = 2_000;

/// Objects in which something is lost: they stay until nobody needs them.
#[derive(Default)]
pub struct Lost(BTreeSet<ObjectKey>);

/// Something that a stream still needs.
#[derive(Clone, Copy)]
struct Needed {
    stream: StreamId,
    epoch: StreamEpoch,
    end: Position,
    piece: Piece,
}

impl Streams {
    /// Copies for as long as there is something worth it.
    pub async fn relocate(&self, lost: &mut Lost) {
        let mut skipped = BTreeSet::new();
        loop {
            match self.inner.relocate(&mut lost.0, &mut skipped).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    tracing::debug!(%error, "sparse objects stay for now");
                    return;
                }
            }
        }
    }
}

impl Inner {
    /// One round; true when something was moved. `skipped`: objects that could not be read in this turn.
    async fn relocate(
        &self,
        lost: &mut BTreeSet<ObjectKey>,
        skipped: &mut BTreeSet<ObjectKey>,
    ) -> Result<bool, StreamError> {
        let view = self.log.view();
        lost.retain(|object| view.refers_to(*object));
        let sparse = view.sparse(TIMES).filter(|(it, _)| !lost.contains(it) && !skipped.contains(it));
        let (objects, dead): (BTreeSet<ObjectKey>, Vec<u64>) = sparse.unzip();
        if dead.iter().sum::<u64>() < WORTH {
            return Ok(false);
        }
        let needed = self.env.blocking(move || needed(&view, &objects)).await;
        let reads: Vec<_> = needed.iter().map(|it| self.read_needed(it.piece)).collect();
        let read: Vec<_> = stream::iter(reads).buffered(AT_ONCE).collect().await;
        // How old they are is in the command, for each.
        let mut writer = Writer::new(0);
        let mut copied = Vec::new();
        for (it, read) in needed.iter().zip(read) {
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
        let _in_hand = self.in_hand([object.key]);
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

    async fn read_needed(&self, piece: Piece) -> Result<Bytes, ReadError> {
        // Never closed.
        let _turn = self.joins.acquire().await;
        match &piece {
            Piece::Run(run) => object::read_run(&self.store, run).await,
            Piece::Checkpoint(checkpoint) => object::read_checkpoint(&self.store, checkpoint).await,
        }
    }
}

/// What streams still have in these objects, as much as fits into one object.
fn needed(view: &View, objects: &BTreeSet<ObjectKey>) -> Vec<Needed> {
    let mut bytes = 0;
    let pieces = view.pieces_in(|object| objects.contains(&object)).take_while(|(_, piece)| {
        let room = bytes < OBJECT_BYTES;
        bytes += piece.bytes();
        room
    });
    pieces
        .take(MOST)
        .map(|(stream, piece)| Needed { stream: stream.id, epoch: stream.epoch, end: stream.end, piece })
        .collect()
}

/// What the log is told: the same bytes, as old as they were, are there now.
fn moved(it: &Needed, there: &StreamRun) -> Option<Moved> {
    let to = match &it.piece {
        Piece::Run(from) => Piece::Run(Run { written: from.written, ..there.run? }),
        Piece::Checkpoint(_) => Piece::Checkpoint(there.checkpoint?),
    };
    Some(Moved { stream: it.stream, from: it.piece, to })
}
