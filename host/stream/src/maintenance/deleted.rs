//! Which bytes were deleted as of one view. Pure.
//!
//! An erasure judges all objects by the view that it began with, so it ends however much is deleted meanwhile.

use headwater_metadata::{Position, Run, StreamId, View};
use headwater_store::object::Entry;
use std::collections::BTreeMap;
use std::ops::Range;

/// The deleted streams and ranges.
pub(super) struct Deleted {
    next_stream: StreamId,
    /// Each stream's first retained position, in id order.
    starts: Vec<(StreamId, Position)>,
    /// The trimmed or deleted streams that have forks.
    sources: BTreeMap<StreamId, Source>,
}

struct Source {
    is_deleted: bool,
    retained: Vec<Range<Position>>,
}

impl Deleted {
    /// Scans every stream.
    pub fn as_of(view: &View) -> Deleted {
        let (mut starts, mut sources) = (Vec::new(), BTreeMap::new());
        for stream in view.all_streams() {
            starts.push((stream.id, stream.start));
            if stream.forks > 0 && (stream.deleted || stream.start > Position(0)) {
                let retained = view.retained_ranges(&stream);
                sources.insert(stream.id, Source { is_deleted: stream.deleted, retained });
            }
        }
        Deleted { next_stream: view.next_stream_id(), starts, sources }
    }

    /// Whether any byte of the run is deleted.
    pub fn affects_run(&self, id: StreamId, run: &Run) -> bool {
        match self.sources.get(&id) {
            Some(source) => !source.retained.iter().any(|it| it.start <= run.start && run.end <= it.end),
            None => self.start(id).is_none_or(|start| run.start < start),
        }
    }

    /// Whether an entry of an object's index has deleted bytes, or the producer state of a deleted stream.
    pub fn affects_entry(&self, entry: &Entry) -> bool {
        let id = entry.stream;
        let is_deleted = self.start(id).is_none() || self.sources.get(&id).is_some_and(|it| it.is_deleted);
        entry.run.is_some_and(|run| self.affects_run(id, &run)) || entry.checkpoint.is_some() && is_deleted
    }

    /// `None` for a stream that no longer exists.
    fn start(&self, id: StreamId) -> Option<Position> {
        // The body of a create has id 0 in the index. It is alone in its object, so the metadata decides.
        if id == StreamId(0) || id >= self.next_stream {
            return Some(Position(0));
        }
        self.starts.binary_search_by_key(&id, |it| it.0).ok().map(|at| self.starts[at].1)
    }
}
