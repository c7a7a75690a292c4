//! The log indexes at which recent streams were created, so that a caller waits for no more than it needs.

use headwater_node_metadata::{State, StreamId};
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Older streams count as created at the oldest entry that is retained.
const CAPACITY: usize = 4_096;

/// The state after an entry that created streams or offset lineages.
struct Mark {
    index: u64,
    next_stream: StreamId,
    version: u32,
}

/// Marks in log order.
#[derive(Default)]
pub(crate) struct Creations(Mutex<VecDeque<Mark>>);

impl Creations {
    /// Records a state. An upgrade counts as the creation of all streams, because a restore needs its rules.
    pub(super) fn record(&self, state: &State) {
        let mark =
            Mark { index: state.index(), next_stream: state.next_stream_id(), version: state.version() };
        let mut marks = self.0.lock();
        match marks.back() {
            Some(last) if last.version != mark.version || last.index >= mark.index => marks.clear(),
            Some(last) if last.next_stream == mark.next_stream => return,
            _ if marks.len() == CAPACITY => drop(marks.pop_front()),
            _ => {}
        }
        marks.push_back(mark);
    }

    /// An index at or after the creation of `id`, unless that has not been applied.
    pub(crate) fn index_of(&self, id: StreamId) -> Option<u64> {
        let marks = self.0.lock();
        marks.get(marks.partition_point(|mark| mark.next_stream <= id)).map(|mark| mark.index)
    }

    /// All lower ids were created at or before `index`.
    pub(crate) fn next_stream_at(&self, index: u64) -> StreamId {
        let marks = self.0.lock();
        let last = marks.partition_point(|mark| mark.index <= index).checked_sub(1);
        last.map_or(StreamId(0), |last| marks[last].next_stream)
    }
}
