//! Sorts the runs and checkpoints of a state by their object, in bounded memory.

use super::key::Tag;
use super::layer::{Layer, Unhashed};
use super::{Changes, Sink};
use crate::command::Piece;
use crate::model::{ObjectKey, StreamId};
use crate::state::State;
use std::io;

const MAX_PENDING: usize = if cfg!(test) { 3 } else { 100_000 };

/// The pieces in each data object.
#[derive(Debug)]
pub struct PieceIndex(Layer<(ObjectKey, u64), Unhashed<(StreamId, Piece)>>);

impl PieceIndex {
    /// Indexes the objects that pass `filter`. It uses the empty `sink` only for a large state. Blocks.
    pub fn new(state: &State, filter: impl Fn(ObjectKey) -> bool, sink: &dyn Sink) -> io::Result<PieceIndex> {
        let mut pieces = Layer::new();
        let mut base = None;
        let prefix = Tag::References.prefix();
        for stream in state.streams.scan() {
            for piece in state.pieces_of(&stream).filter(|piece| filter(piece.object())) {
                pieces.replace((piece.object(), pieces.len()), None, Some(Unhashed((stream.id, piece))));
                if pieces.pending() >= MAX_PENDING {
                    let mut changes = Changes { base: base.take(), ..Changes::default() };
                    pieces.write(prefix, &mut changes);
                    pieces = Layer::open(base.insert(sink.write(changes)?), prefix, pieces.tally());
                }
            }
        }
        Ok(PieceIndex(pieces))
    }

    /// Each object with its pieces, in key order.
    pub fn objects(&self) -> impl Iterator<Item = (ObjectKey, Vec<(StreamId, Piece)>)> {
        let mut rows = self.0.iter().map(|((object, _), piece)| (object, piece.0)).peekable();
        std::iter::from_fn(move || {
            let object = rows.peek()?.0;
            let pieces =
                std::iter::from_fn(|| rows.next_if(|(next, _)| *next == object)).map(|(_, piece)| piece);
            Some((object, pieces.collect()))
        })
    }
}
