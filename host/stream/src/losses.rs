//! The committed data that this node has found missing or corrupt in the store.
//!
//! The list is not replicated, and never decides alone: the store is asked again before an entry fails a read,
//! so putting an object back is a complete repair.

use crate::api::StreamError;
use crate::counters::Counters;
use crate::lifecycle::acquire::store_error;
use crate::read::chain;
use crate::{Log, Streams};
use headwater_node_env::{BoxFuture, count};
use headwater_node_metadata::{ObjectKey, Piece, Position, Run, StreamId, View};
use headwater_node_store::object::{PieceChecker, ReadError};
use headwater_node_store::{Store, layout};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Beyond this, entries are dropped, and confirmed again when they are next read.
const MAX_ENTRIES: usize = 10_000;
/// A round of rechecks ends after this many failures.
const MAX_FAILED_RECHECKS: usize = 4;

/// A stream and the start of its run, or `None` for its checkpoint.
type Key = (StreamId, Option<Position>);

#[derive(Clone, Copy)]
struct Entry {
    piece: Piece,
    /// Rounds check the entries with the lowest count first.
    rechecks: u64,
}

/// A run or checkpoint that a stream needs and the store has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostData {
    /// The stream. A fork is listed separately from its source.
    pub stream: StreamId,
    /// The missing or corrupt object.
    pub object: ObjectKey,
    /// The position after the lost run, or `None` for a checkpoint.
    pub end: Option<Position>,
}

/// The confirmed losses of a session.
pub(crate) struct Losses {
    log: Arc<dyn Log>,
    checker: PieceChecker,
    counters: Arc<Counters>,
    entries: Mutex<BTreeMap<Key, Entry>>,
}

impl Losses {
    pub(crate) fn new(log: Arc<dyn Log>, store: &Store, counters: Arc<Counters>) -> Losses {
        Losses { log, checker: PieceChecker::new(store), counters, entries: Mutex::default() }
    }

    /// Whether a piece that failed to read is lost. Otherwise it has been replaced, or is readable again.
    pub(crate) async fn confirm(&self, id: StreamId, piece: Piece) -> Result<bool, StreamError> {
        if !is_needed(&self.log.view(), id, &piece) {
            return Ok(false);
        }
        match self.checker.confirm(&piece).await {
            Ok(()) => Ok(false),
            Err(error) if error.is_loss() => self.record(&[(id, piece, error)]).await,
            Err(error) => Err(store_error(error)),
        }
    }

    /// Records pieces whose loss the store has confirmed. Returns whether a stream still needs any of them.
    pub(crate) async fn record(&self, failed: &[(StreamId, Piece, ReadError)]) -> Result<bool, StreamError> {
        // An object is unlinked before it is deleted, so a later view tells garbage collection from loss.
        let barrier = self.log.barrier().await;
        barrier.map_err(|_| StreamError::unavailable("cannot locate the data: the cluster has no quorum"))?;
        let view = self.log.view();
        let mut is_any_needed = false;
        for (id, piece, error) in failed.iter().filter(|(id, piece, _)| is_needed(&view, *id, piece)) {
            is_any_needed = true;
            let mut entries = self.entries.lock();
            if entries.range((*id, None)..).next().is_none_or(|(key, _)| key.0 != *id) {
                count(&self.counters.damaged_streams);
                tracing::error!(stream = %id, %error, "the store has lost committed data; run `headwater doctor`");
            }
            if entries.len() >= MAX_ENTRIES {
                entries.pop_first();
            }
            entries.insert(key(*id, piece), Entry { piece: *piece, rechecks: 0 });
        }
        Ok(is_any_needed)
    }

    /// Shortens a read so that it ends before known loss. Fails if the read starts there.
    pub(crate) async fn stop_before(
        &self,
        id: StreamId,
        pieces: &mut Vec<chain::Piece>,
    ) -> Result<(), StreamError> {
        while let Some(index) = self.first_listed(id, pieces) {
            let chain::Piece { run, from, .. } = pieces[index];
            match Box::pin(self.recheck(id, Piece::Run(run))).await {
                Ok(()) => {}
                Err(_) if index > 0 => pieces.truncate(index),
                Err(error) if error.is_loss() => return Err(StreamError::Damaged { at: from }),
                Err(error) => return Err(store_error(error)),
            }
        }
        Ok(())
    }

    fn first_listed(&self, id: StreamId, pieces: &[chain::Piece]) -> Option<usize> {
        let entries = self.entries.lock();
        let is_listed =
            |piece: Piece| entries.get(&key(id, &piece)).is_some_and(|entry| entry.piece == piece);
        pieces.iter().position(|piece| is_listed(Piece::Run(piece.run)))
    }

    /// Removes the entry if the piece is readable again.
    async fn recheck(&self, id: StreamId, piece: Piece) -> Result<(), ReadError> {
        let result = self.checker.recheck(&piece).await;
        let mut entries = self.entries.lock();
        let key = key(id, &piece);
        if result.is_ok() {
            entries.remove(&key);
            tracing::info!(stream = %id, object = %layout::data(piece.object()), "lost data is readable again");
        } else if let Some(entry) = entries.get_mut(&key) {
            entry.rechecks += 1;
        }
        result
    }

    /// Drops the entries that were trimmed, deleted or replaced, and returns the rest.
    fn current(&self) -> Vec<(Key, Entry)> {
        let mut entries = self.entries.lock();
        let view = self.log.view();
        entries.retain(|(id, _), entry| is_needed(&view, *id, &entry.piece));
        entries.iter().map(|(key, entry)| (*key, *entry)).collect()
    }
}

impl Streams {
    /// The lost data that this session has come across, by stream and position.
    pub fn lost_data(&self) -> Vec<LostData> {
        let view = self.inner.log.view();
        let describe = |((stream, _), Entry { piece, .. }): (Key, Entry)| {
            let end =
                if let Piece::Run(run) = &piece { Some(needed_until(&view, stream, run)?) } else { None };
            Some(LostData { stream, object: piece.object(), end })
        };
        self.inner.losses.current().into_iter().filter_map(describe).collect()
    }

    /// Looks for lost data that has been put back. Sends no request if nothing is lost.
    pub fn recheck_lost_data(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let mut entries = self.inner.losses.current();
            let mut failures = 0;
            entries.sort_by_key(|(_, entry)| entry.rechecks);
            for ((id, _), entry) in entries {
                failures += usize::from(self.inner.losses.recheck(id, entry.piece).await.is_err());
                if failures == MAX_FAILED_RECHECKS {
                    return;
                }
            }
        })
    }
}

fn key(id: StreamId, piece: &Piece) -> Key {
    (id, if let Piece::Run(run) = piece { Some(run.start) } else { None })
}

/// Whether a request for the stream can still reach the piece.
fn is_needed(view: &View, id: StreamId, piece: &Piece) -> bool {
    match piece {
        Piece::Checkpoint(it) => view.stream(id).is_some_and(|stream| view.checkpoints(stream).contains(it)),
        Piece::Run(run) => needed_until(view, id, run).is_some(),
    }
}

/// Where the stream's use of a run ends, if it has any. A fork can use part of a run of its source.
fn needed_until(view: &View, id: StreamId, run: &Run) -> Option<Position> {
    let stream = view.stream(id).filter(|stream| !stream.deleted)?;
    let pieces = chain::pieces(view, stream, run.start.max(stream.start), run.end, 0)?;
    pieces.first().filter(|first| first.run == *run).map(|first| first.to)
}
