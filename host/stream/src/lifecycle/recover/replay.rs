//! Collects the uncommitted records of a WAL by stream and detects gaps. Pure.

use super::RecoverError;
use crate::seconds;
use crate::write::checkpoint::{DecodeError, RecordMeta};
use bytes::Bytes;
use headwater_node_metadata::{
    CloseReason, Ownership, Position, Session, Stream, StreamEpoch, StreamId, View,
};
use headwater_node_store::object::Times;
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

impl<'a> Replay<'a> {
    pub(crate) fn new(view: &'a View, session: Session) -> Self {
        Replay { view, session, found: BTreeMap::new(), unknown: 0, buffered: 0 }
    }

    /// Adds the next group.
    pub(crate) fn push(&mut self, group: &Replayed) -> Result<(), RecoverError> {
        // Salvaged records passed their own checksums.
        let (Replayed::Records { records, .. } | Replayed::Damaged { salvaged: records, .. }) = group;
        self.push_records(records)?;
        if let Replayed::Damaged { held, .. } = group {
            self.lost(held.as_deref());
        }
        Ok(())
    }

    /// Adds the records of the next group.
    pub(crate) fn push_records(&mut self, records: &[Record]) -> Result<(), RecoverError> {
        self.buffered += records.iter().map(Record::size).sum::<usize>() as u64;
        records.iter().try_for_each(|record| self.take(record))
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

    /// Applies a record, unless it is already committed or follows a gap.
    fn take(&mut self, record: &Record) -> Result<(), RecoverError> {
        let Some(found) = self.found(record.stream, record.epoch) else {
            self.unknown += u64::from(!self.view.ever_opened(record.stream, record.epoch));
            return Ok(());
        };

        let committed = record.end() < found.next
            || (record.end() == found.next && (!record.bytes.is_empty() || found.eof || found.was_eof));
        if found.damaged || committed {
            return Ok(());
        }

        match RecordMeta::decode_with_reason(&record.meta) {
            Err(why @ DecodeError::Version(_)) => {
                return Err(RecoverError::OtherBuild { stream: record.stream, why });
            }
            Ok((meta, close_reason)) if record.start == found.next => {
                found.next = record.end();
                found.bytes.push((record.bytes.clone(), seconds(meta.time_ms)));
                found.eof |= record.eof;
                found.close_reason = close_reason;
                found.metas.push(meta);
                // The record is contiguous, so no lost object before it held data of this stream.
                found.suspect = false;
            }
            _ => {
                tracing::error!(stream = %record.stream, at = %found.next, record = %record.start, "recovery found a gap in a stream");
                found.damaged = true;
            }
        }
        Ok(())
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
