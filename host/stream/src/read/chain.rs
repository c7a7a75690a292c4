//! Maps a committed range to runs, following a fork's chain of sources. Pure.
//!
//! A source's bytes are immutable, and it retains whatever its forks need, even after deletion.

use headwater_node_metadata::{Position, Run, Stream, View};

/// Part of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    /// The run.
    pub run: Run,
    /// The first position to read.
    pub from: Position,
    /// The position after the last.
    pub to: Position,
}

/// Returns the pieces from `position` to `end`, stopping at a run boundary near `limit` bytes. Returns `None`
/// if runs are missing because `view` and `stream` are from different times.
pub(crate) fn pieces(
    view: &View,
    stream: &Stream,
    position: Position,
    end: Position,
    limit: u64,
) -> Option<Vec<Piece>> {
    let mut pieces: Vec<Piece> = Vec::new();
    let mut at = position;
    for (part, to) in parts(view, stream, position, end)?.iter().rev() {
        for run in part.runs.after(at) {
            let to = run.end.min(*to);
            // A trimmed stream has gaps between the ranges that its forks need.
            if at >= to || run.start > at {
                break;
            }
            if !pieces.is_empty() && to.0 - position.0 > limit {
                return Some(pieces);
            }
            pieces.push(Piece { run, from: at, to });
            at = to;
        }
        if at != *to {
            return None;
        }
    }
    Some(pieces)
}

/// Returns the first position from `position` on whose run was written at or after `second`, or else the end. It
/// looks at every run before that, because owners have different clocks.
pub(crate) fn first_written_since(
    view: &View,
    stream: &Stream,
    position: Position,
    second: u32,
) -> Option<Position> {
    let mut at = position;
    for (part, to) in parts(view, stream, position, stream.end)?.iter().rev() {
        let mut runs = part.runs.after(at).take_while(|run| run.start < *to);
        if let Some(run) = runs.find(|run| run.written >= second) {
            return Some(run.start.max(at));
        }
        at = *to;
    }
    Some(stream.end)
}

/// Returns the streams that hold the range, last part first, each with the end of its part.
fn parts<'a>(
    view: &'a View,
    stream: &'a Stream,
    position: Position,
    end: Position,
) -> Option<Vec<(&'a Stream, Position)>> {
    let mut parts = Vec::new();
    let mut part = stream;
    let mut to = end.min(stream.end);
    while position < to {
        // Trimmed ranges remain available if a fork needs them.
        let begin = part.fork.map_or(Position(0), |fork| fork.at);
        if begin < to {
            parts.push((part, to));
        }
        let Some(fork) = part.fork.filter(|_| position < begin) else { break };
        to = to.min(begin);
        part = view.stream(fork.source)?;
    }
    Some(parts)
}
