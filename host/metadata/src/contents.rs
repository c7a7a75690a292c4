//! Changes the runs and checkpoints of streams, together with their hashes and their references to objects.

use crate::command::{Piece, StreamRun};
use crate::digest::{EntryHash, Sums, hash};
use crate::entry_hash::hash_run;
use crate::model::{Checkpoint, Position, Run, Stream, StreamId};
use crate::runs::Runs;
use crate::state::State;
use crate::storage::key::Tag;
use crate::version::V18;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

/// From cluster version 18, one command drops at most this many runs of a stream. `DropRuns` drops the rest.
pub(crate) const MAX_DROPPED_RUNS: usize = if cfg!(test) { 2 } else { 1_000 };

/// The runs of all streams. Each is hashed separately, so that a commit hashes only the runs that it adds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunTotals {
    pub(crate) sums: Sums,
    pub(crate) count: u64,
}

impl RunTotals {
    pub(crate) fn add(&mut self, stream: StreamId, run: &Run) {
        self.sums.add(hash_run(stream, run));
        self.count += 1;
    }

    fn remove(&mut self, stream: StreamId, run: &Run) {
        self.sums.sub(hash_run(stream, run));
        self.count -= 1;
    }
}

/// Marks a stream that has trimmed runs left to drop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dropping;

impl EntryHash<StreamId> for Dropping {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums::fencing(hash("dropping", stream))
    }
}

/// The remaining runs of a removed stream. [`RunTotals`] has their hashes.
impl EntryHash<StreamId> for Runs {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums::fencing(hash("discarded", stream))
    }
}

impl EntryHash<StreamId> for Arc<[Checkpoint]> {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums::fencing(hash("earlier checkpoints", &(stream, self)))
    }
}

impl State {
    /// The streams for which `DropRuns` has work.
    pub fn with_runs_to_drop(&self) -> impl Iterator<Item = StreamId> {
        self.discarded.map().keys().chain(self.dropping.map().keys()).copied()
    }

    /// The number of runs of all streams.
    pub fn run_count(&self) -> u64 {
        self.derived.runs.count
    }

    pub(crate) fn max_dropped_runs(&self) -> usize {
        if self.version >= V18 { MAX_DROPPED_RUNS } else { usize::MAX }
    }

    /// Accounts for runs that are loaded from a snapshot.
    pub(crate) fn restore_runs(&mut self, id: StreamId, runs: &Runs) {
        runs.scan().for_each(|run| self.link_run(id, &run));
    }

    /// Commits a validated run, with its checkpoint and end-of-file mark.
    pub(crate) fn add_run(&mut self, commit: &StreamRun) {
        self.add_layered_run(commit, 0);
    }

    /// Like [`State::add_run`], but the `kept` oldest checkpoints stay below the new one.
    pub(crate) fn add_layered_run(&mut self, commit: &StreamRun, kept: usize) {
        let StreamRun { stream: id, run, checkpoint, eof, .. } = *commit;
        if run.is_none() && checkpoint.is_none() && !eof {
            return;
        }
        if run.is_some() {
            self.fix_cursors(id);
        }
        // One change, because each hashes the stream twice.
        let replaced = self.modify_stream(id, |stream| {
            if let Some(run) = run {
                debug_assert_eq!(run.start, stream.end, "a run must continue its stream");
                stream.runs.push(run);
                stream.end = run.end;
            }
            stream.eof |= eof;
            checkpoint.and_then(|new| stream.checkpoint.replace(new))
        });
        if let Some(run) = run {
            self.link_run(id, &run);
            self.notify_followers_of(id);
        }
        if let Some(checkpoint) = checkpoint {
            let old = self.layers(id, replaced.flatten());
            let new = Vec::from_iter(old.iter().copied().take(kept).chain([checkpoint]));
            self.relink_checkpoints(id, &old, &new);
        }
    }

    /// Replaces the runs within `span`. The caller must [`unlink`](State::unlink) the result.
    #[must_use]
    pub(crate) fn replace_runs(&mut self, id: StreamId, span: Range<Position>, new: &[Run]) -> Vec<Piece> {
        let old = self.modify_stream(id, |stream| stream.runs.splice(span, usize::MAX, new));
        new.iter().for_each(|run| self.link_run(id, run));
        self.forget_runs(id, old.unwrap_or_default())
    }

    /// Drops the runs that lie within any of the spans, as far as one command may.
    pub(crate) fn drop_runs_within(&mut self, id: StreamId, spans: Vec<Range<Position>>) {
        let limit = self.max_dropped_runs();
        let mut dropped = Vec::new();
        self.modify_stream(id, |stream| {
            for span in spans {
                dropped.extend(stream.runs.splice(span, limit - dropped.len(), &[]));
            }
        });
        if dropped.len() == limit {
            self.dropping.insert(id, Dropping);
        }
        let pieces = self.forget_runs(id, dropped);
        self.unlink(pieces);
    }

    /// Releases what a removed stream references, as far as one command may.
    pub(crate) fn discard_contents(&mut self, stream: &Stream) {
        self.dropping.remove(&stream.id);
        self.drop_first(stream.id, stream.runs.clone(), self.max_dropped_runs());
        self.relink_checkpoints(stream.id, &self.checkpoints(stream), &[]);
    }

    /// Drops up to `limit` runs of a removed stream. Returns false if it has none.
    pub(crate) fn drop_discarded(&mut self, id: StreamId, limit: usize) -> bool {
        let Some(runs) = self.discarded.remove(&id) else { return false };
        self.drop_first(id, runs, limit);
        true
    }

    fn drop_first(&mut self, id: StreamId, mut runs: Runs, limit: usize) {
        let dropped = runs.splice(Position(0)..Position(u64::MAX), limit, &[]);
        if !runs.is_empty() {
            self.discarded.insert(id, runs);
        } else if runs.has_old() {
            self.storage.cleared.insert(Tag::Runs.of(id.0));
        }
        let pieces = self.forget_runs(id, dropped);
        self.unlink(pieces);
    }

    pub(crate) fn link_run(&mut self, id: StreamId, run: &Run) {
        self.derived.runs.add(id, run);
        self.link(Piece::Run(*run));
    }

    fn forget_runs(&mut self, id: StreamId, runs: Vec<Run>) -> Vec<Piece> {
        runs.iter().for_each(|run| self.derived.runs.remove(id, run));
        runs.into_iter().map(Piece::Run).collect()
    }

    /// The checkpoints that make up a stream's producer state, oldest first. The first is complete, and each
    /// later one has the changes since the one before it.
    pub fn checkpoints(&self, stream: &Stream) -> Vec<Checkpoint> {
        self.layers(stream.id, stream.checkpoint)
    }

    fn layers(&self, id: StreamId, newest: Option<Checkpoint>) -> Vec<Checkpoint> {
        let earlier = newest.and_then(|_| self.earlier_checkpoints.get(&id)).unwrap_or_default();
        earlier.iter().copied().chain(newest).collect()
    }

    /// Replaces all checkpoints of a stream.
    pub(crate) fn set_checkpoints(&mut self, id: StreamId, new: &[Checkpoint]) {
        let newest = new.last().copied();
        let replaced = self.modify_stream(id, |stream| std::mem::replace(&mut stream.checkpoint, newest));
        self.relink_checkpoints(id, &self.layers(id, replaced.flatten()), new);
    }

    /// Updates everything but the stream itself.
    fn relink_checkpoints(&mut self, id: StreamId, old: &[Checkpoint], new: &[Checkpoint]) {
        match new {
            [earlier @ .., _] if !earlier.is_empty() => self.earlier_checkpoints.insert(id, earlier.into()),
            _ if old.len() > 1 => drop(self.earlier_checkpoints.remove(&id)),
            _ => {}
        }
        // A retried commit can repeat a single checkpoint. Earlier versions count that as dead bytes.
        let is_layered = old.len().max(new.len()) > 1;
        let changed = |layers: &[Checkpoint]| {
            let stays = |index: &usize| is_layered && old.get(*index) == new.get(*index);
            let indexes = (0..layers.len()).filter(|index| !stays(index));
            Vec::from_iter(indexes.map(|index| Piece::Checkpoint(layers[index])))
        };
        changed(new).into_iter().for_each(|piece| self.link(piece));
        self.unlink(changed(old));
    }
}
