//! Stream lifecycle: `CreateStream`, `DeleteStream`, `AcceptLoss`.

use super::{Apply, CommandResult, Done};
use crate::closing::{CloseAfter, CloseOptions, CloseTimer, Closing, Renewal};
use crate::command::{Answer, CreateStream, ForkOf, Rejection, StreamRun};
use crate::defaults::DefaultTtl;
use crate::model::*;
use crate::runs::Runs;
use crate::state::State;

/// Longest name of a stream, in bytes.
pub const MAX_NAME: usize = 8 << 10;
/// Longest content type, in bytes.
pub const MAX_CONTENT_TYPE: usize = 1 << 10;

impl Apply<'_> {
    /// Creates a stream, with initial data if there is a body. An identical create is redundant. The loser of
    /// a race leaves an unreferenced object.
    pub(super) fn create_stream(&mut self, create: &CreateStream, closing: CloseOptions) -> CommandResult {
        if create.name.len() > MAX_NAME {
            return Err(Rejection::TooLarge(format!("the name has more than {MAX_NAME} bytes")));
        }
        if create.name.matches('/').count() > MAX_SEGMENTS {
            return Err(Rejection::TooLarge(format!("the name has more than {MAX_SEGMENTS} segments")));
        }
        if create.content_type.len() > MAX_CONTENT_TYPE {
            return Err(Rejection::TooLarge(format!(
                "the content type has more than {MAX_CONTENT_TYPE} bytes"
            )));
        }

        if let Some(stream) = self.state.stream_by_name(&create.name) {
            return match same_configuration(self.state, stream, create) {
                true => Ok(Done::Redundant(Answer::Stream(stream.id))),
                false => Err(Rejection::NameTaken(stream.id)),
            };
        }

        let start = match create.fork {
            Some(fork) => self.fork_start(fork)?,
            None => Position(0),
        };
        let begin = create.fork.map_or(start, |fork| fork.at);
        if let Some(run) = &create.body {
            self.check_run(run)?;
            if run.start != begin {
                return Err(Rejection::NotContiguous { start: run.start, end: begin });
            }
        }
        self.state.admit_stream(&create.name).map_err(Rejection::QuotaExceeded)?;

        if let Some(fork) = create.fork {
            self.state.change_stream(fork.source, |source| source.forks += 1);
        }

        let defaults = self.state.defaults_for_create(&create.name, closing);
        let (expiry, retention) = defaults.complete(create.expiry, create.retention);
        let id = self.state.add_stream(Stream {
            id: StreamId(0),
            name: self.state.name_key(&create.name).into(),
            content_type: create.content_type.clone(),
            created_ms: create.now_ms,
            expiry,
            touched_ms: create.now_ms,
            ownership: Ownership::Unplaced,
            epoch: StreamEpoch(0),
            transfer: None,
            start,
            end: begin,
            eof: create.eof,
            runs: Runs::default(),
            checkpoint: None,
            damaged: false,
            offsets: StreamId(0),
            losses: Vec::new(),
            fork: create.fork.map(|fork| Fork { source: fork.source, at: fork.at }),
            forks: 0,
            deleted: false,
        });
        self.state.put_retention(id, retention);
        if expiry != create.expiry {
            self.state.default_ttls.insert(id, DefaultTtl);
        }

        let close_after = match closing.after {
            CloseAfter::Default if !create.eof => defaults.added.close_after,
            CloseAfter::Default | CloseAfter::Never => None,
            CloseAfter::Seconds(seconds) => Some(seconds),
        };
        let renewal = Renewal::at(create.now_ms);
        let timer = close_after.map(|seconds| CloseTimer { seconds, renewal, index: self.index });
        let reason = if create.eof { closing.reason } else { None };
        self.state.put_closing(id, Closing { timer, reason });

        let run = create.body;
        self.state.add_run(&StreamRun {
            stream: id,
            epoch: StreamEpoch(0),
            run,
            checkpoint: None,
            eof: false,
        });
        Ok(Done::Applied(Answer::Stream(id)))
    }

    /// Checks that the fork point is in the source's committed range, and returns the source's first retained
    /// position. While the source is open, only its owner knows its tail.
    fn fork_start(&self, fork: ForkOf) -> Result<Position, Rejection> {
        let source = self.stream_at(fork.source, fork.epoch)?;
        self.not_open_elsewhere(source)?;
        if fork.at < source.start || fork.at > source.end {
            return Err(Rejection::ForkPoint { start: source.start, end: source.end });
        }
        if source.forks == u32::MAX {
            return Err(Rejection::TooLarge("the source has too many forks".into()));
        }
        Ok(source.start)
    }

    /// Deletes a stream. Only the owner may delete an open stream, and a stream of an ended session must be
    /// recovered first. While forks need its data, it remains as a deleted stream and keeps its name.
    pub(super) fn delete_stream(&mut self, id: StreamId, epoch: StreamEpoch) -> CommandResult {
        let stream = self.stream_at(id, epoch)?;
        self.not_held(stream)?;
        self.not_open_elsewhere(stream)?;
        let start = stream.start;
        let fork = stream.fork;

        if stream.forks > 0 {
            self.state.change_stream(id, |stream| {
                stream.deleted = true;
                stream.transfer = None;
                stream.ownership = Ownership::Unplaced;
                stream.start = stream.end;
            });
            self.state.mark_remnants(id, None);
            self.state.mark_objects_of(id);
            self.state.set_checkpoints(id, &[]);
            self.free_runs(id);
            self.free_runs_of_source(fork, start);
            return Ok(Done::Applied(Answer::Done));
        }

        let mut next = Some(id);
        while let Some(stream) = next.take().and_then(|id| self.state.stream(id)).cloned() {
            self.state.remove_stream(stream.id);
            let Some(Fork { source, .. }) = stream.fork else {
                break;
            };
            self.state.change_stream(source, |source| source.forks = source.forks.saturating_sub(1));
            match self.state.stream(source) {
                Some(it) if it.forks == 0 && it.deleted => next = Some(source),
                _ => self.free_runs_of_source(stream.fork, start),
            }
        }
        Ok(Done::Applied(Answer::Done))
    }

    /// Clears the damaged flag at an operator's request.
    pub(super) fn accept_loss(&mut self, id: StreamId, epoch: StreamEpoch, now_ms: u64) -> CommandResult {
        let is_damaged = self.stream_at(id, epoch)?.damaged;
        let was_doubted = self.state.doubts.remove(&id).is_some();
        if !is_damaged {
            return if was_doubted { Ok(Done::Applied(Answer::Done)) } else { Err(Rejection::NotDamaged) };
        }
        self.state.change_stream(id, |stream| {
            stream.damaged = false;
            stream.touched_ms = stream.touched_ms.max(now_ms);
        });
        self.state.renew_close_timer(id, Renewal::at(now_ms));
        Ok(Done::Applied(Answer::Done))
    }
}

/// Whether a create matches the existing stream. A deleted stream that is kept for its forks never matches.
fn same_configuration(state: &State, stream: &Stream, create: &CreateStream) -> bool {
    !stream.deleted
        && stream.content_type == create.content_type
        && state.matches_expiry(stream, create.expiry)
        && stream.eof == create.eof
        && stream.fork == create.fork.map(|fork| Fork { source: fork.source, at: fork.at })
}
