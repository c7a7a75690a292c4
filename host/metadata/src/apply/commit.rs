//! Data object commands: `Commit`, `CommitLayered`, `Replace`, `Merge`, `Relocate`, `Forget`.
//!
//! Recovery seals and replays from the trim point, so it may pass a record only when the record is committed
//! or its stream is deleted.

use super::{Apply, CommandResult, Done};
use crate::closing::{CloseReason, CloseReasons};
use crate::command::{Answer, Moved, Piece, Rejection, StreamRun};
use crate::model::*;
use crate::version::V17;
use std::collections::BTreeMap;

impl Apply<'_> {
    pub(super) fn commit(
        &mut self,
        runs: &[StreamRun],
        trim: WalSeq,
        kept: &BTreeMap<StreamId, u8>,
        close_reasons: &CloseReasons,
    ) -> CommandResult {
        let mut rejected = Vec::new();
        let mut reasons = BTreeMap::new();
        for run in runs {
            // After a rejected run, the stream's later runs would be at the wrong position.
            let result = match reasons.get(&run.stream).cloned() {
                Some(why) => Err(why),
                None => {
                    let kept = kept.get(&run.stream).map_or(0, |kept| usize::from(*kept));
                    self.commit_run(run, kept, close_reasons.get(&run.stream).copied())
                }
            };
            if let Err(why) = result {
                reasons.insert(run.stream, why.clone());
                rejected.push((run.stream, why));
            }
        }

        let covered = rejected.iter().all(|(_, why)| matches!(why, Rejection::NoStream(_)));
        let before = self.state.progress(self.by).map_or(WalSeq(0), |progress| progress.trim);
        if covered && trim > before {
            self.state.live.modify(&self.by, |progress| progress.trim = trim);
        } else if runs.is_empty() {
            return Ok(Done::Redundant(Answer::Refused(rejected)));
        }
        Ok(Done::Applied(Answer::Refused(rejected)))
    }

    fn commit_run(
        &mut self,
        commit: &StreamRun,
        kept: usize,
        reason: Option<CloseReason>,
    ) -> Result<(), Rejection> {
        let stream = self.opened(commit.stream, commit.epoch)?;
        self.check_commit(stream, commit)?;
        if kept > 0 && kept > self.state.checkpoints(stream).len() {
            return Err(Rejection::MalformedRun);
        }
        let closes = commit.eof && !stream.eof;
        self.state.add_layered_run(commit, kept);
        if closes && let Some(reason) = reason {
            self.state.record_close_reason(commit.stream, reason);
        }
        Ok(())
    }

    /// Checks that a run may be added at the stream's committed end. Does not check ownership.
    pub(super) fn check_commit(&self, stream: &Stream, commit: &StreamRun) -> Result<(), Rejection> {
        if let Some(run) = &commit.run {
            self.check_run(run)?;
            if stream.eof {
                return Err(Rejection::Eof);
            }
            if run.start != stream.end {
                return Err(Rejection::NotContiguous { start: run.start, end: stream.end });
            }
        }
        match &commit.checkpoint {
            Some(checkpoint) => self.check_object(checkpoint.object),
            None => Ok(()),
        }
    }

    /// Checks that a run is not empty and is in one of the proposer's objects.
    pub(super) fn check_run(&self, run: &Run) -> Result<(), Rejection> {
        let len = run.end.0.checked_sub(run.start.0).filter(|len| *len > 0);
        if len.and_then(|len| run.offset.checked_add(len)).is_none() {
            return Err(Rejection::MalformedRun);
        }
        self.check_object(run.object)
    }

    /// Rejects objects of other sessions and unreferenced objects, because they may be deleted at any time.
    fn check_object(&self, object: ObjectKey) -> Result<(), Rejection> {
        if object.session != self.by {
            return Err(Rejection::ForeignObject(object.session));
        }
        match self.state.unlinked.get(&object) {
            Some(()) => Err(Rejection::UnlinkedObject(object)),
            None => Ok(()),
        }
    }

    /// Compaction: replaces the runs that `run` covers exactly.
    pub(super) fn replace(&mut self, id: StreamId, epoch: StreamEpoch, run: &Run) -> CommandResult {
        let replaced = self.replace_covered(id, epoch, run)?;
        Ok(self.unlink_replaced(replaced))
    }

    /// Returns the replaced runs, which the caller must unlink. There are none if `run` is in place already.
    fn replace_covered(
        &mut self,
        id: StreamId,
        epoch: StreamEpoch,
        run: &Run,
    ) -> Result<Vec<Piece>, Rejection> {
        let stream = self.opened(id, epoch)?;
        self.check_run(run)?;
        let mut end = run.start;
        for old in stream.runs.after(run.start) {
            if old == *run {
                return Ok(Vec::new());
            }
            // There may be gaps between the ranges that forks need.
            if old.start != end || end >= run.end {
                break;
            }
            end = old.end;
        }
        if end != run.end {
            return Err(Rejection::NotCovering);
        }
        Ok(self.state.replace_runs(id, run.start..run.end, &[*run]))
    }

    fn unlink_replaced(&mut self, replaced: Vec<Piece>) -> Done {
        if replaced.is_empty() {
            return Done::Redundant(Answer::Done);
        }
        self.state.unlink(replaced);
        Done::Applied(Answer::Done)
    }

    /// A merged run never replaces a single one. Otherwise a late retry could undo a relocation and
    /// reference a deleted object.
    pub(super) fn merge(&mut self, runs: &[(StreamId, StreamEpoch, Run)]) -> CommandResult {
        let mut replaced = Vec::new();
        for (id, epoch, run) in runs {
            let first = self.state.stream(*id).and_then(|stream| stream.runs.after(run.start).next());
            if first.is_some_and(|first| first.end < run.end) {
                replaced.extend(self.replace_covered(*id, *epoch, run).unwrap_or_default());
            }
        }
        Ok(self.unlink_replaced(replaced))
    }

    /// Points runs and checkpoints at copies of their bytes in other objects.
    pub(super) fn relocate(&mut self, moved: &[Moved]) -> CommandResult {
        let can_cut = self.state.version() >= V17;
        for it in moved {
            match &it.to {
                Piece::Run(run) if can_cut && run.start == run.end => {}
                Piece::Run(run) => self.check_run(run)?,
                Piece::Checkpoint(checkpoint) => self.check_object(checkpoint.object)?,
            }
        }
        let sources = moved.chunk_by(|a, b| can_cut && (a.stream, a.from) == (b.stream, b.from));
        let done = sources.filter(|parts| self.relocate_one(&parts[0]) || can_cut && self.cut(parts)).count();
        Ok(if done > 0 { Done::Applied(Answer::Done) } else { Done::Redundant(Answer::Done) })
    }

    fn relocate_one(&mut self, Moved { stream: id, from, to }: &Moved) -> bool {
        let Some(stream) = self.state.stream(*id) else { return false };
        match (from, to) {
            (Piece::Run(from), Piece::Run(to)) => {
                let same = Run { object: from.object, offset: from.offset, ..*to } == *from;
                if !same || stream.runs.after(from.start).next() != Some(*from) {
                    return false;
                }
                let replaced = self.state.replace_runs(*id, from.start..from.end, &[*to]);
                self.state.unlink(replaced);
            }
            (Piece::Checkpoint(from), Piece::Checkpoint(to)) => {
                let same = Checkpoint { object: from.object, offset: from.offset, ..*to } == *from;
                let mut layers = self.state.checkpoints(stream);
                let Some(layer) = layers.iter_mut().find(|layer| same && *layer == from) else {
                    return false;
                };
                *layer = *to;
                self.state.set_checkpoints(*id, &layers);
            }
            _ => return false,
        }
        true
    }

    /// Replaces a run with copies of its parts, provided that they have all that can still be read. One empty
    /// part stands for none.
    fn cut(&mut self, parts: &[Moved]) -> bool {
        let Moved { stream: id, from: Piece::Run(from), .. } = parts[0] else { return false };
        let Some(stream) = self.state.stream(id) else { return false };

        let mut copies = Vec::new();
        for part in parts {
            match part.to {
                Piece::Run(to) if to.start == to.end => {}
                Piece::Run(to) if to.written == from.written => copies.push(to),
                _ => return false,
            }
        }

        let is_inside = |to: &Run| from.start <= to.start && to.end <= from.end;
        let is_ordered = copies.windows(2).all(|pair| pair[0].end < pair[1].start);
        let retained = self.state.retained_ranges(stream).into_iter();
        let mut needed =
            retained.map(|it| it.start.max(from.start)..it.end.min(from.end)).filter(|it| it.start < it.end);
        // A trim since the copy was made only leaves more than is needed.
        let is_complete = needed.all(|it| copies.iter().any(|to| to.start <= it.start && it.end <= to.end));
        let is_smaller = copies.iter().map(Run::bytes).fold(0, u64::saturating_add) < from.bytes();
        let is_valid = copies.iter().all(is_inside) && is_ordered && is_complete && is_smaller;
        if stream.runs.after(from.start).next() != Some(from) || !is_valid {
            return false;
        }

        if copies.is_empty() {
            self.free_runs(id);
        } else {
            let replaced = self.state.replace_runs(id, from.start..from.end, &copies);
            self.state.unlink(replaced);
        }
        true
    }

    /// Drops the records of objects that were deleted from the store.
    pub(super) fn forget(&mut self, objects: &[ObjectKey]) -> CommandResult {
        let mut forgotten = false;
        for object in objects {
            forgotten |= self.state.unlinked.remove(object).is_some();
        }
        match forgotten {
            true => Ok(Done::Applied(Answer::Done)),
            false => Ok(Done::Redundant(Answer::Done)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Cluster, applied, create, redundant, run, session};
    use crate::version::V16;
    use crate::{Command, CreateStream, ForkOf, Outcome};

    /// One run of 100 bytes, which is trimmed to 50. A fork needs the first 10.
    fn trimmed_source(version: u32) -> (Cluster, StreamId) {
        let mut cluster = Cluster::at_version(version);
        let one = session(1, 100);
        let source = cluster.create_as(one, CreateStream { body: Some(run(one, 0, 0, 100)), ..create("/s") });
        let fork = Some(ForkOf { source, epoch: StreamEpoch(0), at: Position(10) });
        cluster.create_as(one, CreateStream { fork, ..create("/fork") });
        applied(cluster.propose(one, Command::Trim { stream: source, start: Position(50) }));
        (cluster, source)
    }

    fn cut(cluster: &mut Cluster, stream: StreamId, parts: &[(u64, u64)]) -> Outcome {
        let one = session(1, 100);
        let from = Piece::Run(run(one, 0, 0, 100));
        let moved =
            parts.iter().map(|&(start, end)| Moved { stream, from, to: Piece::Run(run(one, 1, start, end)) });
        cluster.propose(one, Command::Relocate { moved: moved.collect() })
    }

    #[test]
    fn a_run_is_cut_only_into_parts_that_keep_every_readable_byte() {
        let (mut cluster, id) = trimmed_source(V17);
        let invalid: [&[(u64, u64)]; 7] = [
            &[(0, 0)],
            &[(50, 100)],
            &[(0, 9), (50, 100)],
            &[(0, 10), (51, 100)],
            &[(0, 10), (50, 99)],
            &[(0, 10), (50, 101)],
            &[(50, 100), (0, 10)],
        ];
        for parts in invalid {
            redundant(cut(&mut cluster, id, parts));
        }
        applied(cut(&mut cluster, id, &[(0, 10), (40, 100)]));
        let runs: Vec<_> = cluster.stream(id).runs.iter().map(|run| (run.start.0, run.end.0)).collect();
        assert_eq!(runs, [(0, 10), (40, 100)]);
        assert_eq!(Vec::from_iter(cluster.state.unlinked().map(|object| object.number)), [0]);
        redundant(cut(&mut cluster, id, &[(0, 10), (40, 100)]));
    }

    #[test]
    fn version_16_cuts_no_run() {
        let (mut cluster, id) = trimmed_source(V16);
        redundant(cut(&mut cluster, id, &[(0, 10), (50, 100)]));
    }
}
