//! Prefix truncation: `Trim`, `DropRuns`, `SetRetention`.
//!
//! Positions never change. Ranges that a fork inherits are retained until the fork is deleted, however far
//! the source is trimmed; the gaps between them are dropped.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::model::*;
use crate::state::State;
use std::ops::Range;

/// Fork count from which cleanup is amortized. A power of two, so that skipped work runs at this count at the
/// latest.
const MANY_FORKS: u32 = 1_024;

impl Apply<'_> {
    pub(super) fn trim(&mut self, id: StreamId, start: Position) -> CommandResult {
        let stream = self.existing(id)?;
        if start > stream.end {
            return Err(Rejection::NotCommitted(stream.end));
        }
        let before = stream.start;
        let fork = stream.fork;
        if start <= before {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.not_held(stream)?;

        self.state.change_stream(id, |stream| stream.start = start);
        self.state.mark_remnants(id, Some(start));
        self.free_runs(id);
        self.free_runs_of_source(fork, before);
        // Trimmed data must not trigger a wake.
        self.state.notify_followers_of(id);
        Ok(Done::Applied(Answer::Done))
    }

    pub(super) fn set_retention(&mut self, id: StreamId, retention: Retention) -> CommandResult {
        self.existing(id)?;
        if self.state.retention(id) == retention {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.state.put_retention(id, retention);
        Ok(Done::Applied(Answer::Done))
    }

    /// Drops source runs retained for a fork that was deleted or trimmed and used to start at `before`. The
    /// cost is linear in the number of descendant forks, so with many forks it runs only occasionally, as
    /// does the cleanup of earlier sources.
    pub(super) fn free_runs_of_source(&mut self, mut fork: Option<Fork>, mut before: Position) {
        while let Some(source) = fork.and_then(|fork| self.state.stream(fork.source)).cloned() {
            if source.forks >= MANY_FORKS {
                if !source.forks.is_power_of_two() {
                    return;
                }
                // Also cover the forks whose cleanup was skipped, wherever they started.
                before = Position(0);
            }
            self.free_runs(source.id);
            // Data that the source can still read must be retained by its own source anyway.
            fork = source.fork.filter(|_| before < source.start);
        }
    }

    /// Drops the runs before a stream's first retained position that no fork needs.
    pub(super) fn free_runs(&mut self, id: StreamId) {
        self.state.dropping.remove(&id);
        let Some(stream) = self.state.stream(id) else { return };
        let start = stream.start;
        if stream.runs.before(start).next().is_none() {
            return;
        }
        let mut unneeded = Vec::new();
        let mut from = Position(0);
        for (needed_from, needed_to) in self.state.needed_by_forks(id) {
            unneeded.push(from..needed_from.min(start));
            from = needed_to;
        }
        unneeded.push(from..start);
        self.state.drop_runs_within(id, unneeded);
    }

    pub(super) fn drop_runs(&mut self, id: StreamId) -> CommandResult {
        if self.state.dropping.get(&id).is_some() {
            self.free_runs(id);
        } else if !self.state.drop_discarded(id, self.state.max_dropped_runs()) {
            return Ok(Done::Redundant(Answer::Done));
        }
        Ok(Done::Applied(Answer::Done))
    }
}

impl State {
    /// The ranges of a stream that it or a fork can still read, sorted and merged. Unless the stream is deleted,
    /// the last one is unbounded. The ranges never grow.
    pub fn retained_ranges(&self, stream: &Stream) -> Vec<Range<Position>> {
        let mut ranges = self.needed_by_forks(stream.id);
        if !stream.deleted {
            let apart = ranges.partition_point(|(_, to)| *to < stream.start);
            let from = ranges.get(apart).map_or(stream.start, |(from, _)| stream.start.min(*from));
            ranges.truncate(apart);
            ranges.push((from, Position(u64::MAX)));
        }
        ranges.into_iter().map(|(from, to)| from..to).collect()
    }

    /// The ranges of a stream that its forks and their descendants can read, sorted and merged.
    fn needed_by_forks(&self, id: StreamId) -> Vec<(Position, Position)> {
        let mut parts = Vec::new();
        let mut sources = vec![(id, Position(u64::MAX))];
        while let Some((source, end)) = sources.pop() {
            for stream in self.forks_of(source) {
                let Some(fork) = stream.fork else { continue };
                let to = fork.at.min(end);
                if stream.start < to {
                    parts.push((stream.start, to));
                }
                if stream.forks > 0 {
                    sources.push((stream.id, to));
                }
            }
        }
        parts.sort_unstable();
        let mut joined: Vec<(Position, Position)> = Vec::new();
        for (from, to) in parts {
            match joined.last_mut() {
                Some(last) if from <= last.1 => last.1 = last.1.max(to),
                _ => joined.push((from, to)),
            }
        }
        joined
    }
}
