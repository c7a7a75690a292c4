//! Compares an object's index with a view, to tell whether it holds deleted data. Pure.

use headwater_node_metadata::erasure::Remnant;
use headwater_node_metadata::{ObjectKey, Piece, Run, Stream, StreamId, View};
use headwater_node_store::object::{Entry, Index};
use std::collections::BTreeMap;

/// The body of a create has this id in the index, because the stream has none yet. It is alone in its object.
pub(super) const BODY: StreamId = StreamId(0);

/// Whether the index lists deleted bytes, or the producer state of a deleted stream.
pub(super) fn holds_deleted_data(view: &View, index: &Index) -> bool {
    index.entries.iter().filter(|entry| is_known(view, entry.stream)).any(|entry| {
        let Some(stream) = view.peek_stream(entry.stream) else {
            return entry.run.is_some() || entry.checkpoint.is_some();
        };
        entry.run.is_some_and(|run| has_deleted_bytes(view, &stream, &run))
            || entry.checkpoint.is_some() && stream.deleted
    })
}

/// The objects in which `current` refers to a run that has deleted bytes as of `view`, each with such a stream.
pub(super) fn with_trimmed_runs(view: &View, current: &View) -> BTreeMap<ObjectKey, StreamId> {
    let mut objects = BTreeMap::new();
    for stream in current.with_trimmed_runs().filter_map(|id| current.peek_stream(id)) {
        let Some(earlier) = view.peek_stream(stream.id) else { continue };
        let retained = view.retained_ranges(&earlier);
        let trimmed = stream.runs.scan().take_while(|run| run.start < earlier.start);
        let partial =
            trimmed.filter(|run| !retained.iter().any(|it| it.start <= run.start && run.end <= it.end));
        objects.extend(partial.map(|run| (run.object, stream.id)));
    }
    objects
}

/// The pieces in the index that `view` does not refer to, in an object without deleted data.
pub(super) fn remnants(view: &View, object: ObjectKey, index: &Index) -> Vec<Remnant> {
    let position = |entry: &Entry| {
        let stream = view.peek_stream(entry.stream)?;
        let is_dead = |piece| view.live_piece(&stream, piece).is_none();
        match (entry.run, entry.checkpoint) {
            // Dropping a live run makes its object unchecked, which covers the checkpoint too.
            (Some(run), _) => is_dead(Piece::Run(run)).then_some(run.start),
            (None, Some(checkpoint)) => is_dead(Piece::Checkpoint(checkpoint)).then_some(Remnant::CHECKPOINT),
            (None, None) => None,
        }
    };
    let remnant = |entry: &Entry| Some(Remnant { stream: entry.stream, object, position: position(entry)? });
    index.entries.iter().filter_map(remnant).collect()
}

/// The bytes of all runs and checkpoints in the index.
pub(super) fn size(index: &Index) -> u64 {
    let bytes =
        |it: &Entry| it.run.map_or(0, |run| run.bytes()) + it.checkpoint.map_or(0, |it| u64::from(it.len));
    index.entries.iter().map(bytes).sum()
}

fn is_known(view: &View, id: StreamId) -> bool {
    id != BODY && id < view.next_stream_id()
}

fn has_deleted_bytes(view: &View, stream: &Stream, run: &Run) -> bool {
    (stream.deleted || run.start < stream.start)
        && !view.retained_ranges(stream).iter().any(|it| it.start <= run.start && run.end <= it.end)
}
