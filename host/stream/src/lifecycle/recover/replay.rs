//! Collects the uncommitted records of a WAL by stream and detects gaps.

use super::RecoverError;
use crate::lifecycle::acquire::store_error;
use crate::seconds;
use crate::write::checkpoint::{DecodeError, RecordMeta};
use bytes::Bytes;
use headwater_node_metadata::{
    CloseReason, Ownership, Piece, Position, Run, Session, Stream, StreamEpoch, StreamId, View,
};
use headwater_node_store::Store;
use headwater_node_store::object::{ReadError, Times, read_pieces};
use headwater_node_store::recover::Replayed;
use headwater_node_store::wal::{Extent, Record};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The uncommitted records of one stream.
#[derive(Debug, Default)]
pub(super) struct ReplayedStream {
    /// The position of `bytes`.
    start: Position,
    next: Position,
    /// Each with the second to store for it, if any.
    bytes: Vec<(Bytes, u32)>,
    pub metas: Vec<RecordMeta>,
    was_eof: bool,
    pub eof: bool,
    pub close_reason: Option<CloseReason>,
    pub damaged: bool,
    /// A lost object may have held records of this stream.
    suspect: bool,
}

impl ReplayedStream {
    /// Applies an uncommitted record, or notes the gap before it.
    fn take(&mut self, record: &Record, bytes: Bytes) -> Result<(), RecoverError> {
        match RecordMeta::decode_with_reason(&record.meta) {
            Err(why @ DecodeError::Version(_)) => {
                return Err(RecoverError::OtherBuild { stream: record.stream, why });
            }
            Ok((meta, close_reason)) if record.start == self.next => {
                self.next = record.end();
                self.bytes.push((bytes, seconds(meta.time_ms)));
                self.eof |= record.eof;
                self.close_reason = close_reason;
                self.metas.push(meta);
                // The record is contiguous, so no lost object before it held data of this stream.
                self.suspect = false;
            }
            _ => {
                tracing::error!(stream = %record.stream, at = %self.next, record = %record.start, "recovery found a gap in a stream");
                self.damaged = true;
            }
        }
        Ok(())
    }

    /// Removes the buffered records, grouped into runs of about `run_bytes`. Runs are the unit of reading and
    /// trimming.
    pub(crate) fn take_runs(&mut self, run_bytes: u64) -> Vec<(Position, Vec<Bytes>, Times)> {
        let mut runs: Vec<(Position, Vec<Bytes>, Times)> = Vec::new();
        for (bytes, second) in std::mem::take(&mut self.bytes) {
            let from = self.start;
            self.start.0 += bytes.len() as u64;
            if runs.last().is_none_or(|(start, ..)| self.start.0 - start.0 > run_bytes) {
                runs.push((from, Vec::new(), Times::new(from)));
            }
            if let Some((_, run, times)) = runs.last_mut() {
                if !bytes.is_empty() {
                    times.push(from, second);
                }
                run.push(bytes);
            }
        }
        runs
    }

    /// The position after the last record.
    pub(crate) fn end(&self) -> Position {
        self.next
    }
}

pub(super) type ReplayedStreams = BTreeMap<StreamId, ReplayedStream>;

/// Accumulates the uncommitted records of a WAL.
pub(super) struct Replay<'a> {
    pub view: &'a View,
    session: Session,
    pub found: ReplayedStreams,
    /// Records whose stream and epoch were never opened, according to the view.
    pub unknown: u64,
    /// The size of the groups added since the caller reset this. One record keeps its whole group in memory.
    pub buffered: u64,
}

pub(super) fn is_open_in(view: &View, id: StreamId, session: Session) -> Option<&Arc<Stream>> {
    view.stream(id).filter(|stream| stream.ownership == Ownership::Opened(session) && !stream.deleted)
}

/// The bytes of a record. Those of a large append are read from its object, and verified.
async fn bytes_of(store: &Store, record: &Record) -> Result<Bytes, ReadError> {
    match &record.pointer {
        Some(run) => read_run(store, **run).await,
        None => Ok(record.bytes.clone()),
    }
}

async fn read_run(store: &Store, run: Run) -> Result<Bytes, ReadError> {
    let mut results = Box::pin(read_pieces(store, &[Piece::Run(run)], run.bytes())).await;
    results.swap_remove(0)
}

impl<'a> Replay<'a> {
    pub(crate) fn new(view: &'a View, session: Session) -> Self {
        Replay { view, session, found: BTreeMap::new(), unknown: 0, buffered: 0 }
    }

    /// Adds the next group of a WAL in `store`. Returns the cause if the object of a large append is lost.
    pub(crate) async fn push(
        &mut self,
        store: &Store,
        group: &Replayed,
    ) -> Result<Option<ReadError>, RecoverError> {
        // Salvaged records passed their own checksums.
        let (Replayed::Records { records, .. } | Replayed::Damaged { salvaged: records, .. }) = group;
        let loss = self.push_records(store, records).await?;
        if let Replayed::Damaged { held, .. } = group {
            self.lost(held.as_deref());
        }
        Ok(loss)
    }

    /// Like [`Replay::push`], for the records of an intact group.
    pub(crate) async fn push_records(
        &mut self,
        store: &Store,
        records: &[Record],
    ) -> Result<Option<ReadError>, RecoverError> {
        self.buffered += records.iter().map(Record::size).sum::<usize>() as u64;

        let mut first_loss = None;
        for record in records {
            let Some(found) = self.uncommitted(record) else { continue };
            match bytes_of(store, record).await {
                Ok(bytes) => found.take(record, bytes)?,
                Err(loss) if loss.is_loss() => {
                    found.damaged = true;
                    first_loss.get_or_insert(loss);
                }
                Err(error) => return Err(store_error(error).into()),
            }
        }
        Ok(first_loss)
    }

    /// Ends the replay. Streams that may have lost records count as damaged.
    pub(crate) fn finish(mut self) -> ReplayedStreams {
        self.found.values_mut().for_each(|found| found.damaged |= found.suspect);
        self.found
    }

    fn found(&mut self, stream: StreamId, epoch: StreamEpoch) -> Option<&mut ReplayedStream> {
        let current = is_open_in(self.view, stream, self.session).filter(|s| s.epoch == epoch)?;
        let end = current.end;
        let eof = current.eof;
        Some(self.found.entry(stream).or_insert_with(|| ReplayedStream {
            start: end,
            next: end,
            was_eof: eof,
            ..ReplayedStream::default()
        }))
    }

    /// The stream of a record, unless the record is obsolete, committed or follows a gap. The object that such a record
    /// points to may have been deleted.
    fn uncommitted(&mut self, record: &Record) -> Option<&mut ReplayedStream> {
        if !self.view.ever_opened(record.stream, record.epoch) {
            self.unknown += 1;
            return None;
        }

        let found = self.found(record.stream, record.epoch)?;
        let is_committed = record.end() < found.next
            || (record.end() == found.next && (record.appended() > 0 || found.eof || found.was_eof));
        (!found.damaged && !is_committed).then_some(found)
    }

    /// Marks the streams affected by a lost object. If its contents are unknown, that is all open streams.
    pub(crate) fn lost(&mut self, held: Option<&[Extent]>) {
        let Some(held) = held else {
            let view = self.view;
            for id in view.open_in(self.session) {
                let Some(epoch) = view.stream(id).map(|stream| stream.epoch) else { continue };
                if let Some(found) = self.found(id, epoch) {
                    found.suspect = true;
                }
            }
            return;
        };
        for extent in held {
            if let Some(found) = self.found(extent.stream, extent.epoch)
                && (extent.end > found.next || (extent.eof && !found.was_eof && !found.eof))
            {
                found.damaged = true;
            }
        }
    }
}
