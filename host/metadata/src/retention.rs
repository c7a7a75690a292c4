//! Computes trim positions from retention limits. Pure; the caller supplies the time.

use crate::model::{Position, Retention, Stream, StreamId};
use crate::state::State;
use crate::storage::layer::Index;
use std::ops::Bound;

/// A range of a stream that is kept or trimmed as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Piece {
    end: Position,
    /// When its newest data was stored, in Unix seconds.
    written: u32,
}

/// When the streams with retention limits need to be looked at.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TrimSchedule {
    pub(crate) due: Index<(u64, StreamId)>,
    pub(crate) watched: Index<StreamId>,
}

/// The entries of one stream in a [`TrimSchedule`]. They depend on no other stream.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct TrimEntry {
    /// The Unix second from which its first run can be dropped.
    due: Option<u64>,
    /// It inherits data, whose runs are its source's, or only a part of a run exceeds its limit on bytes.
    is_watched: bool,
}

impl TrimEntry {
    pub(crate) fn of(stream: &Stream, retention: Option<Retention>) -> TrimEntry {
        let Some(retention) = retention.filter(|_| !stream.deleted) else { return TrimEntry::default() };
        if stream.fork.is_some_and(|fork| stream.start < fork.at) {
            return TrimEntry { due: None, is_watched: true };
        }
        let Some(first) = stream.runs.after(stream.start).next() else { return TrimEntry::default() };
        let first_kept = Position(retention.bytes.map_or(0, |bytes| stream.end.0.saturating_sub(bytes)));
        let too_old = retention.age.map(|age| age.saturating_add(u64::from(first.written) + 1));
        match first.end <= first_kept {
            true => TrimEntry { due: Some(0), is_watched: false },
            false => TrimEntry { due: too_old, is_watched: stream.start < first_kept },
        }
    }
}

impl TrimSchedule {
    pub(crate) fn update(&mut self, id: StreamId, old: TrimEntry, new: TrimEntry) {
        self.due.rekey(old.due.map(|at| (at, id)), new.due.map(|at| (at, id)));
        self.watched.update(id, old.is_watched, new.is_watched);
    }
}

impl State {
    /// The streams whose first run exceeds their retention limits at `now_ms`, except for those that are watched.
    /// Each has the Unix second from which it does. They are in that order, follow `after` and may be held.
    pub fn due_for_trim(
        &self,
        now_ms: u64,
        after: Option<(u64, StreamId)>,
    ) -> impl Iterator<Item = (u64, StreamId)> {
        self.derived.trims.due.due(now_ms / 1000, after)
    }

    /// The streams with ids above `after` that may exceed their limits without being due: forks that still inherit
    /// data, and streams that exceed a limit on bytes by less than a run.
    pub fn watched_for_trim(&self, after: StreamId) -> impl Iterator<Item = StreamId> {
        self.derived.trims.watched.range((Bound::Excluded(after), Bound::Unbounded)).map(|(id, _)| id)
    }
}

impl State {
    /// Sets a stream's retention limits.
    pub(crate) fn put_retention(&mut self, id: StreamId, retention: Retention) {
        let new = Some(retention).filter(|retention| *retention != Retention::default());
        let old = self.limits(id);
        if old == new {
            return;
        }
        self.retentions.replace(id, old.as_ref(), new);
        self.index_retention(id);
        if let Some(stream) = self.streams.peek(id) {
            self.derived.trims.update(id, TrimEntry::of(&stream, old), TrimEntry::of(&stream, new));
        }
    }

    /// A stream's retention limits, if it has any. For an open stream, this reads nothing from the base.
    pub(crate) fn limits(&self, id: StreamId) -> Option<Retention> {
        match self.streams.is_open(id) {
            true => self.derived.open_retentions.get(&id).copied(),
            false => self.retentions.get(&id),
        }
    }

    /// Call it when a stream's limits have changed, or it has been opened or released.
    pub(crate) fn index_retention(&mut self, id: StreamId) {
        let open = &mut self.derived.open_retentions;
        if let Some(retention) = self.streams.is_open(id).then(|| self.retentions.get(&id)).flatten() {
            open.insert(id, retention);
        } else if open.contains_key(&id) {
            open.remove(&id);
        }
    }

    /// The streams with ids above `after` that exceed their retention limits at `now_ms`, each with its new
    /// start. Visits every stream that has limits.
    pub fn overdue(&self, now_ms: u64, after: StreamId) -> impl Iterator<Item = (StreamId, Position)> {
        let behind = (Bound::Excluded(after), Bound::Unbounded);
        self.retentions.range(behind).filter_map(move |(id, retention)| {
            let stream = self.streams.peek(id).filter(|it| !it.deleted)?;
            Some((id, self.first_kept(&stream, retention, now_ms)?))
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
        let mut parts = Vec::new();
        let mut part = Some(stream);
        let mut to = stream.end;
        while let Some(it) = part.filter(|_| stream.start < to) {
            let own = it.fork.map_or(Position(0), |fork| fork.at);
            parts.push((&it.runs, own.max(stream.start), to));
            to = to.min(own);
            part = it.fork.and_then(|fork| self.stream(fork.source)).map(|source| &**source);
        }
        parts.into_iter().rev().flat_map(|(runs, from, to)| {
            let runs = runs.after(from).take_while(move |run| run.start < to);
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
