//! Finds what the streams still reference in given objects. Pure.
//!
//! The metadata has no index from objects to streams, so this reads it from each object's own index.

use super::deleted::BODY;
use headwater_node_metadata::{ObjectKey, Piece, Position, Run, Stream, StreamEpoch, StreamId, View};
use headwater_node_store::object::{Entry, Index, Times};
use std::collections::{BTreeMap, BTreeSet};

/// A run or checkpoint that a stream still references.
pub(super) struct LivePiece {
    pub stream: StreamId,
    pub epoch: StreamEpoch,
    pub end: Position,
    pub piece: Piece,
    /// Empty for a checkpoint.
    pub times: Times,
}

/// An object whose live pieces are to be copied.
pub(super) struct Source {
    pub object: ObjectKey,
    /// `None` if the store has lost it.
    pub index: Option<Index>,
    /// The stream that the object belongs to, in case it is the body of a create.
    pub owner: Option<StreamId>,
}

/// Returns the live pieces of `sources`, grouped by object so that each is read once.
pub(super) fn live_pieces(view: &View, sources: &[Source]) -> Vec<LivePiece> {
    let mut found = BTreeMap::new();
    let mut unexplained = BTreeSet::new();
    // The runs that are waiting to be dropped are references too, but no index leads to them.
    let is_dropping = view.with_runs_to_drop().next().is_some();
    for source in sources {
        let entries = source.index.iter().flat_map(|index| &index.entries);
        let live: Vec<_> = entries.flat_map(|entry| live_in_entry(view, entry, source.owner)).collect();
        if live.len() >= view.references(source.object).count as usize || is_dropping {
            found.insert(source.object, live);
        } else {
            unexplained.insert(source.object);
        }
    }
    if !unexplained.is_empty() {
        for (stream, piece) in view.pieces_in(|object| unexplained.contains(&object)) {
            found.entry(piece.object()).or_default().push(live_piece(stream, piece));
        }
    }
    let with_times = |source: &Source| {
        let mut live = found.remove(&source.object).unwrap_or_default();
        add_times(&mut live, source.index.as_ref());
        live
    };
    sources.iter().flat_map(with_times).collect()
}

fn live_in_entry(view: &View, entry: &Entry, owner: Option<StreamId>) -> Vec<LivePiece> {
    let id = owner.filter(|_| entry.stream == BODY).unwrap_or(entry.stream);
    let Some(stream) = view.peek_stream(id) else { return Vec::new() };
    let stored = entry.run.map(Piece::Run).into_iter().chain(entry.checkpoint.map(Piece::Checkpoint));
    stored.filter_map(|it| view.live_piece(&stream, it)).map(|piece| live_piece(&stream, piece)).collect()
}

pub(super) fn live_piece(stream: &Stream, piece: Piece) -> LivePiece {
    let times = Times::new(Position(0));
    LivePiece { stream: stream.id, epoch: stream.epoch, end: stream.end, piece, times }
}

fn add_times(live: &mut [LivePiece], index: Option<&Index>) {
    let (runs, targets): (Vec<Run>, Vec<&mut Times>) = live
        .iter_mut()
        .filter_map(|it| match it.piece {
            Piece::Run(run) => Some((run, &mut it.times)),
            Piece::Checkpoint(_) => None,
        })
        .unzip();
    let times = index.map_or_else(|| runs.iter().map(Times::coarse).collect(), |index| index.times_of(&runs));
    targets.into_iter().zip(times).for_each(|(target, times)| *target = times);
}
