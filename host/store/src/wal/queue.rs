//! The records that wait for a group, and the order in which they leave. Pure.
//!
//! Small records overtake the large ones of other streams. The records of one stream keep their order. A record
//! whose bytes are being uploaded holds back the other large ones.

use super::Record;
use super::writer::{Permit, Responder};
use crate::memory::budget::SMALL;
use bytes::Bytes;
use headwater_node_metadata::{Run, StreamId};
use std::collections::{BTreeMap, VecDeque};

/// A queued record.
pub(super) struct QueuedRecord {
    pub record: Record,
    pub responder: Responder,
    pub permit: Permit,
    /// Its bytes are on their way into a data object.
    pub is_uploading: bool,
}

/// The queued records.
#[derive(Default)]
pub(super) struct Lanes {
    pub fast: Lane,
    /// Large records, and those that follow one of their stream.
    pub slow: Lane,
    /// The number of the last record of each stream in `slow`.
    slow_streams: BTreeMap<StreamId, u64>,
    /// The previous group had no room for the first record in `slow`.
    is_slow_overdue: bool,
    /// The number of records that were ever queued, and so the number of the next.
    pub submitted: u64,
}

/// Numbered records, oldest first.
#[derive(Default)]
pub(super) struct Lane {
    records: VecDeque<(u64, QueuedRecord)>,
    pub bytes: usize,
}

impl Lane {
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &Record> {
        self.records.iter().map(|(_, queued)| &queued.record)
    }

    fn oldest(&self) -> u64 {
        self.records.front().map_or(u64::MAX, |(number, _)| *number)
    }

    fn pop_if(&mut self, is_wanted: impl FnOnce(u64, usize) -> bool) -> Option<(u64, QueuedRecord)> {
        let popped = self.records.pop_front_if(|(number, queued)| {
            !queued.is_uploading && is_wanted(*number, queued.record.size())
        })?;
        self.bytes -= popped.1.record.size();
        Some(popped)
    }
}

impl Lanes {
    pub(crate) fn is_empty(&self) -> bool {
        self.fast.is_empty() && self.slow.is_empty()
    }

    /// Whether a group would have a record.
    pub(crate) fn has_ready(&self) -> bool {
        !self.fast.is_empty() || self.slow.records.front().is_some_and(|(_, queued)| !queued.is_uploading)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.fast.bytes + self.slow.bytes
    }

    /// Every record with a lower number has left.
    pub(crate) fn oldest(&self) -> u64 {
        self.fast.oldest().min(self.slow.oldest()).min(self.submitted)
    }

    pub(crate) fn push(&mut self, queued: QueuedRecord) {
        let stream = queued.record.stream;
        let size = queued.record.size();
        let lane = if size > SMALL || queued.is_uploading || self.slow_streams.contains_key(&stream) {
            self.slow_streams.insert(stream, self.submitted);
            &mut self.slow
        } else {
            &mut self.fast
        };

        lane.bytes += size;
        lane.records.push_back((self.submitted, queued));
        self.submitted += 1;
    }

    /// Lets a record leave once its upload has ended: as a pointer to `stored`, or else with its bytes.
    pub(crate) fn end_upload(&mut self, number: u64, stored: Option<Run>) {
        // The queue of a WAL that has ended is empty.
        let Ok(index) = self.slow.records.binary_search_by_key(&number, |(number, _)| *number) else {
            return;
        };
        let (_, queued) = &mut self.slow.records[index];

        queued.is_uploading = false;
        if let Some(run) = stored {
            queued.record.bytes = Bytes::new();
            queued.record.pointer = Some(Box::new(run));
        }
    }

    /// Takes a group of up to `limit` bytes. Its first record may exceed that, and so may an overdue large one.
    pub(crate) fn take(&mut self, limit: usize, includes_slow: bool) -> Vec<QueuedRecord> {
        let mut group = Vec::with_capacity(self.fast.records.len());
        let mut bytes = 0;
        while let Some((_, queued)) = self.fast.pop_if(|_, size| bytes == 0 || bytes + size <= limit) {
            bytes += queued.record.size();
            group.push(queued);
        }

        // An older record in the other lane may be of the same stream.
        let before = if includes_slow { self.fast.oldest() } else { 0 };
        let fast_len = group.len();
        let mut takes_any = bytes == 0 || self.is_slow_overdue;
        while let Some((number, queued)) =
            self.slow.pop_if(|number, size| number < before && (takes_any || bytes + size <= limit))
        {
            if self.slow_streams.get(&queued.record.stream) == Some(&number) {
                self.slow_streams.remove(&queued.record.stream);
            }
            bytes += queued.record.size();
            takes_any = false;
            group.push(queued);
        }

        self.is_slow_overdue = group.len() == fast_len && !self.slow.is_empty();
        group
    }

    /// Removes all records.
    pub(crate) fn clear(&mut self) -> Vec<QueuedRecord> {
        let Lanes { fast, slow, .. } =
            std::mem::replace(self, Lanes { submitted: self.submitted, ..Lanes::default() });
        fast.records.into_iter().chain(slow.records).map(|(_, queued)| queued).collect()
    }
}
