//! Finds the runs of forked streams that have bytes which no stream can read any more. Pure.
//!
//! The usage of a source counts its runs whole, so relocation cuts them to their readable parts.

use super::live::{LivePiece, live_piece};
use headwater_node_metadata::{Piece, Position, Run, Stream, StreamId, View};

/// A search ends once it has visited this many sources and forks.
pub(crate) const MAX_VISITS: usize = if cfg!(test) { 20 } else { 20_000 };

/// The result of one search.
pub(super) struct Surplus {
    /// The runs to cut, without their times.
    pub pieces: Vec<LivePiece>,
    /// Where the next search begins.
    pub next: StreamId,
}

/// Searches the trimmed and deleted sources, beginning at `from`.
pub(super) fn search(view: &View, from: StreamId) -> Surplus {
    let mut pieces = Vec::new();
    let mut next = from;
    let mut visits = 0;
    while let Some(id) = view.next_trimmed_source(next) {
        if visits >= MAX_VISITS {
            return Surplus { pieces, next };
        }
        next = StreamId(id.0 + 1);
        visits += 1;
        if let Some(source) = view.peek_stream(id).filter(|stream| stream.forks > 0) {
            visits += descendants(view, &source);
            pieces.extend(
                runs_to_cut(view, &source).into_iter().map(|run| live_piece(&source, Piece::Run(run))),
            );
        }
    }
    Surplus { pieces, next: StreamId::default() }
}

fn descendants(view: &View, stream: &Stream) -> usize {
    match stream.forks {
        0 => 0,
        _ => view.forks_of(stream.id).map(|fork| 1 + descendants(view, fork)).sum(),
    }
}

/// Looks only at the two ends of each unreadable range, because the state machine drops the runs between them.
fn runs_to_cut(view: &View, source: &Stream) -> Vec<Run> {
    let retained = view.retained_ranges(source);
    let starts = [Position(0)].into_iter().chain(retained.iter().map(|range| range.end));
    let ends = retained.iter().map(|range| range.start).chain([source.end]);
    let mut runs = Vec::new();
    for (start, end) in starts.zip(ends).filter(|(start, end)| start < end) {
        let is_worthwhile = |run: &Run| {
            let is_only_trimmed = start <= run.start && end < run.end;
            // Retention keeps moving the trim point, so each search would copy the same run again.
            !is_only_trimmed || end.0 - run.start.0 >= run.bytes() / 4
        };
        let at_ends = [start, end].into_iter().filter_map(|at| source.runs.after(at).next());
        runs.extend(at_ends.filter(|run| run.start < end).filter(is_worthwhile));
    }
    runs.dedup();
    runs
}
