//! Maps damaged bytes to the streams that can no longer be read.

use headwater_node_metadata::{Piece, Run, State, Stream};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// Stream names listed in an error message.
const NAMES_IN_MESSAGE: usize = 10;

/// A missing or corrupt object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Damage {
    /// Its key.
    pub object: String,
    /// The cause.
    pub reason: String,
    /// The streams that need it.
    pub streams: BTreeSet<Arc<str>>,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is damaged ({})", self.object, self.reason)?;
        for (index, name) in self.streams.iter().take(NAMES_IN_MESSAGE).enumerate() {
            write!(f, ", {}{name}", if index == 0 { "affecting " } else { "" })?;
        }
        match self.streams.len().saturating_sub(NAMES_IN_MESSAGE) {
            0 => Ok(()),
            more => write!(f, " and {more} more streams"),
        }
    }
}

/// The names of the streams that need a piece of `stream`.
pub(crate) fn affected(state: &State, stream: &Stream, piece: &Piece) -> Vec<Arc<str>> {
    match piece {
        Piece::Checkpoint(_) => vec![stream.name.clone()],
        Piece::Run(run) => readers(state, stream, run),
    }
}

/// The stream and its direct and indirect forks, as far as they still contain part of the run.
fn readers(state: &State, stream: &Stream, run: &Run) -> Vec<Arc<str>> {
    let mut names = Vec::new();
    let mut pending = vec![(stream, run.end)];
    while let Some((stream, end)) = pending.pop() {
        if !stream.deleted && stream.start < end {
            names.push(stream.name.clone());
        }
        for child in state.forks_of(stream.id) {
            if let Some(fork) = child.fork.filter(|fork| fork.at > run.start) {
                pending.push((&**child, end.min(fork.at)));
            }
        }
    }
    names
}
