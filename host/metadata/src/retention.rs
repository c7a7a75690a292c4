//! Computes trim positions from retention limits. Pure; the caller supplies the time.

use crate::model::{Position, Retention, Stream, StreamId};
use crate::state::State;
use std::ops::Bound;

/// A range of a stream that is kept or trimmed as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Piece {
    end: Position,
    /// When its newest data was stored, in Unix seconds.
    written: u32,
}

impl State {
    /// The streams with ids above `after` that exceed their retention limits at `now_ms`, each with its new
    /// start.
    pub fn overdue(&self, now_ms: u64, after: StreamId) -> impl Iterator<Item = (StreamId, Position)> {
        let start = move |(stream, retention): (&Stream, _)| {
            Some((stream.id, self.first_kept(stream, retention, now_ms)?))
        };
        self.with_retention(after).filter_map(start)
    }

    /// The streams with ids above `after` that have retention limits.
    pub fn with_retention(&self, after: StreamId) -> impl Iterator<Item = (&Stream, Retention)> {
        let behind = (Bound::Excluded(after), Bound::Unbounded);
        self.retentions.map().range::<_, StreamId>(behind).filter_map(|(id, retention)| {
            let stream = self.stream(*id).filter(|it| !it.deleted)?;
            Some((&**stream, *retention))
        })
    }

    /// The first position that a stream retains under these limits at `now_ms` (Unix milliseconds), or `None`
    /// if nothing needs trimming. It is the end of a run, so the retained data starts at an append boundary.
    pub fn first_kept(&self, stream: &Stream, retention: Retention, now_ms: u64) -> Option<Position> {
        let oldest = retention.age.map(|age| (now_ms / 1000).saturating_sub(age));
        let first = retention.bytes.map(|bytes| Position(stream.end.0.saturating_sub(bytes)));
        let over = self.pieces(stream).take_while(|piece| {
            let too_old = oldest.is_some_and(|oldest| u64::from(piece.written) < oldest);
            let too_far = first.is_some_and(|first| piece.end <= first);
            too_old || too_far
        });
        over.last().map(|piece| piece.end)
    }

    /// A stream's retained data in position order: inherited ranges first, then its own.
    fn pieces<'a>(&'a self, stream: &'a Stream) -> impl Iterator<Item = Piece> + 'a {
        let (mut parts, mut part, mut to) = (Vec::new(), Some(stream), stream.end);
        while let Some(it) = part.filter(|_| stream.start < to) {
            let own = it.fork.map_or(Position(0), |fork| fork.at);
            parts.push((&it.runs, own.max(stream.start), to));
            to = to.min(own);
            part = it.fork.and_then(|fork| self.stream(fork.source)).map(|source| &**source);
        }
        parts.into_iter().rev().flat_map(|(runs, from, to)| {
            let runs = runs.from(from).take_while(move |run| run.start < to);
            runs.map(move |run| Piece { end: run.end.min(to), written: run.written })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Cluster, applied, create, run, session, stream_run};
    use crate::{Command, CreateStream, ForkOf, Run};

    /// Runs of ten bytes, stored at 100, 200 and 300 s.
    fn with_stream() -> (Cluster, StreamId) {
        let mut cluster = Cluster::of(1);
        let one = session(1, 100);
        let id = cluster.opened(one, "/s");
        for number in 0..3u32 {
            let from = u64::from(number) * 10;
            let run = Run { written: 100 * (number + 1), ..run(one, from, from, from + 10) };
            cluster.commit(one, vec![stream_run(id, 1, Some(run))], 0);
        }
        (cluster, id)
    }

    #[test]
    fn either_limit_trims_whole_runs() {
        let (mut cluster, id) = with_stream();
        let at = |cluster: &Cluster, age, bytes, now_s: u64| {
            let retention = Retention { age, bytes };
            cluster.state.first_kept(cluster.stream(id), retention, now_s * 1000).map(|start| start.0)
        };
        assert_eq!(at(&cluster, None, None, 1 << 40), None);
        assert_eq!(at(&cluster, Some(100), None, 200), None);
        assert_eq!(at(&cluster, Some(100), None, 201), Some(10));
        assert_eq!(at(&cluster, Some(100), None, 1000), Some(30));
        assert_eq!(at(&cluster, None, Some(30), 0), None);
        assert_eq!(at(&cluster, None, Some(11), 0), Some(10));
        assert_eq!(at(&cluster, None, Some(10), 0), Some(20));
        assert_eq!(at(&cluster, None, Some(0), 0), Some(30));
        assert_eq!(at(&cluster, Some(100), Some(25), 401), Some(30));
        assert_eq!(at(&cluster, Some(u64::MAX), Some(15), 401), Some(10));
        applied(cluster.propose(session(1, 100), Command::Trim { stream: id, start: Position(30) }));
        assert_eq!(at(&cluster, Some(0), Some(0), 1 << 40), None, "nothing is left to trim");
    }

    #[test]
    fn overdue_scan_resumes_after_an_id() {
        let mut cluster = Cluster::of(1);
        let one = session(1, 100);
        let retention = Retention { age: None, bytes: Some(0) };
        let ids = ["/a", "/b", "/c"].map(|name| {
            let body = Some(run(one, cluster.index, 0, 10));
            cluster.create_as(one, CreateStream { body, retention, ..create(name) })
        });
        let behind = |after| cluster.state.overdue(0, after).map(|(id, _)| id).collect::<Vec<StreamId>>();
        assert_eq!(behind(StreamId(0)), ids);
        assert_eq!(behind(ids[0]), ids[1..]);
        assert_eq!(behind(ids[2]), []);
    }

    #[test]
    fn inherited_data_is_trimmed_by_run() {
        let (mut cluster, id) = with_stream();
        let one = session(1, 100);
        let mut fork_of = |source, at, name| {
            let epoch = cluster.stream(source).epoch;
            let fork = Some(ForkOf { source, epoch, at: Position(at) });
            cluster.create_as(one, CreateStream { fork, ..create(name) })
        };
        let fork = fork_of(id, 25, "/fork");
        let nested = fork_of(fork, 15, "/nested");
        applied(cluster.delete(one, id, 1));
        let kept = |stream, age, bytes, now_s: u64| {
            let retention = Retention { age, bytes };
            cluster.state.first_kept(cluster.stream(stream), retention, now_s * 1000).map(|start| start.0)
        };
        let aged = [200, 201, 301, 401].map(|now_s| kept(fork, Some(100), None, now_s));
        assert_eq!(aged, [None, Some(10), Some(20), Some(25)]);
        assert_eq!([16, 15, 5].map(|bytes| kept(fork, None, Some(bytes), 0)), [None, Some(10), Some(20)]);
        assert_eq!(
            [200, 201, 301].map(|now_s| kept(nested, Some(100), None, now_s)),
            [None, Some(10), Some(15)]
        );
    }
}
