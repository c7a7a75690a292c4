//! Trims streams on request, and to their retention limits in batches that the control loop schedules.
//!
//! A batch needs only the metadata view, regardless of ownership: committed positions never change, and
//! a delayed trim is idempotent. Owners and readers see the new start in their own views.

use super::Maintenance;
use super::due::DueScan;
use crate::Streams;
use crate::api::StreamError;
use crate::lifecycle::acquire::store_error;
use crate::read::{AttemptError, Location, chain};
use headwater_node_env::{BoxFuture, count};
use headwater_node_metadata::{
    Command, Outcome, Position, Rejection, Stream, StreamId, View, canonical_name,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Trims per batch: half a metadata log entry.
const BATCH_SIZE: usize = 128;
/// The watched streams that one batch looks at.
const MAX_WATCHED: usize = 5_000;

/// The progress of the trims to retention limits.
#[derive(Default)]
pub(super) struct TrimPass {
    due: DueScan,
    /// The last watched stream that a batch has looked at.
    cursor: StreamId,
    /// The positions for which a boundary has been looked up, so that an idle stream costs one request.
    searched: BTreeMap<StreamId, Position>,
}

/// A stream that exceeds its retention limits.
struct Overdue {
    stream: StreamId,
    /// The end of the last run that can be dropped whole.
    whole_runs: Option<Position>,
    /// The first byte to keep, if the trim should also cut into its run.
    first_kept: Option<Position>,
}

impl Streams {
    /// The last known start of an append that is not after `position`, which must be committed.
    pub fn boundary(
        &self,
        stream: StreamId,
        position: Position,
    ) -> BoxFuture<'_, Result<Position, StreamError>> {
        Box::pin(self.maintenance.boundary(stream, position))
    }
}

impl Maintenance {
    async fn boundary(&self, id: StreamId, position: Position) -> Result<Position, StreamError> {
        let view = self.inner.log.view();
        let stream = view.stream(id).ok_or(StreamError::NotFound)?;
        if position <= stream.start || position >= stream.end {
            return Ok(position.clamp(stream.start, stream.end));
        }
        let pieces = chain::pieces(&view, stream, position, Position(position.0 + 1), u64::MAX);
        // Lost data has no run.
        let Some(run) = pieces.and_then(|pieces| Some(pieces.first()?.run)) else { return Ok(stream.start) };
        let boundary = match self.inner.cache.times(&[run]).await {
            Ok(times) => times.first().map_or(run.start, |times| times.boundary(position)),
            // A compaction has replaced the object.
            Err(error) if error.is_loss() && !self.inner.log.view().refers_to(run.object) => {
                return Err(StreamError::unavailable("the stream changed during the trim"));
            }
            Err(error) if error.is_loss() => run.start,
            Err(error) => return Err(store_error(error)),
        };
        Ok(boundary.max(stream.start))
    }

    /// Only committed data can be trimmed, so the owner commits up to `start` first.
    pub(crate) async fn trim(
        &self,
        id: StreamId,
        lineage: StreamId,
        start: Position,
    ) -> Result<Position, StreamError> {
        let changed = || StreamError::unavailable("the stream changed during the trim");
        let deadline = self.inner.deadline();
        match self.inner.find(id, false, deadline).await? {
            Location::Objects(stream) if start > stream.end => {
                return Err(StreamError::BeyondTail { tail: stream.end });
            }
            Location::Objects(_) => {}
            Location::Here(in_use) => {
                let tail = in_use.stream().published().durable;
                if start > tail {
                    self.inner.confirm_ownership(in_use.stream()).await?;
                    return Err(StreamError::BeyondTail { tail });
                }
                match self.inner.wait_committed(in_use.stream(), start, deadline).await {
                    Ok(()) => {}
                    Err(AttemptError::Retry) => return Err(changed()),
                    Err(AttemptError::Failed(error)) => return Err(error),
                }
            }
        }

        // After a loss of data, the position may be within another record.
        if self.inner.log.view().stream(id).is_some_and(|stream| stream.offsets != lineage) {
            return Err(changed());
        }

        match self.inner.propose(Command::Trim { stream: id, start }).await? {
            Outcome::Applied(_) | Outcome::Redundant(_) => Ok(self.inner.start_of(id).max(start)),
            Outcome::Rejected(Rejection::NoStream(_)) => Err(self.inner.deleted(id)),
            Outcome::Rejected(Rejection::NotRegistered { .. }) => Err(StreamError::Fenced),
            Outcome::Rejected(Rejection::Held(held)) => Err(StreamError::Held(held)),
            Outcome::Rejected(_) => Err(changed()),
        }
    }

    /// Returns the batch size, or 0 at the end of a pass.
    pub(crate) async fn trim_overdue(self: &Arc<Self>) -> Result<usize, StreamError> {
        self.inner.check_session()?;
        let Some(now) = self.inner.earliest_ms() else { return Ok(0) };
        let view = self.inner.log.view();
        let is_any_due = view.due_for_trim(now, None).next().is_some();
        if !is_any_due && view.watched_for_trim(StreamId(0)).next().is_none() {
            *self.trim_pass.lock() = TrimPass::default();
            return Ok(0);
        }
        let maintenance = self.clone();
        let mut trims = JoinSet::new();
        for overdue in self.inner.env.blocking(move || maintenance.next_batch(&view, now)).await {
            trims.spawn(self.clone().trim_to_limits(overdue));
        }
        let proposed = trims.len();
        let mut failed = None;
        while let Some(done) = trims.join_next().await {
            match done {
                Ok(Ok(Some(Outcome::Applied(_)))) => count(&self.inner.counters.trims),
                // Concurrently deleted or trimmed.
                Ok(Ok(None | Some(Outcome::Redundant(_) | Outcome::Rejected(Rejection::NoStream(_))))) => {}
                // The hold is newer than the view.
                Ok(Ok(Some(Outcome::Rejected(Rejection::Held(_))))) => {}
                Ok(Ok(Some(Outcome::Rejected(why)))) => tracing::warn!(%why, "stream trim was rejected"),
                Ok(Err(error)) => failed = Some(error),
                Err(_) => failed = Some(StreamError::unavailable("trim task failed")),
            }
        }
        failed.map_or(Ok(proposed), Err)
    }

    /// The streams that are due, and then the next of the watched ones.
    fn next_batch(&self, view: &View, now_ms: u64) -> Vec<Overdue> {
        let TrimPass { due, cursor, searched } = &mut *self.trim_pass.lock();
        let mut usage = BTreeMap::new();
        let mut check = |id: StreamId| {
            let stream = view.peek_stream(id)?;
            if view.hold_of(&stream.name).is_some() {
                return None;
            }

            let retention = view.retention(id);
            let whole_runs = view.first_kept(&stream, retention, now_ms);
            let first_kept = retention.bytes.map(|bytes| Position(stream.end.0.saturating_sub(bytes)));
            let first_kept = first_kept.filter(|first| {
                *first > whole_runs.unwrap_or(stream.start)
                    && searched.get(&id) != Some(first)
                    && is_short_of_space(view, &stream, &mut usage)
            });
            whole_runs.or(first_kept).map(|_| (id, Overdue { stream: id, whole_runs, first_kept }))
        };

        let due = due.next_batch(view, BATCH_SIZE, |after| view.due_for_trim(now_ms, after));
        let mut batch: BTreeMap<_, _> = due.into_iter().filter_map(&mut check).collect();
        for id in view.watched_for_trim(*cursor).take(MAX_WATCHED) {
            if batch.len() == BATCH_SIZE {
                break;
            }
            batch.extend(check(id));
            *cursor = id;
        }

        if batch.is_empty() && view.watched_for_trim(*cursor).next().is_none() {
            *cursor = StreamId(0);
            searched
                .retain(|id, first| view.peek_stream(*id).is_some_and(|it| !it.deleted && it.start < *first));
        }
        batch.into_values().collect()
    }

    /// Returns `None` if nothing could be trimmed.
    async fn trim_to_limits(self: Arc<Self>, overdue: Overdue) -> Result<Option<Outcome>, StreamError> {
        let Overdue { stream, whole_runs, first_kept } = overdue;
        let mut boundary = None;
        if let Some(first_kept) = first_kept {
            match self.boundary(stream, first_kept).await {
                Ok(position) => boundary = Some(position),
                // Whole runs can be dropped without the store.
                Err(_) if whole_runs.is_some() => {}
                Err(error) => return Err(error),
            }
        }
        let outcome = match whole_runs.max(boundary).filter(|start| *start > self.inner.start_of(stream)) {
            Some(start) => Some(self.inner.propose(Command::Trim { stream, start }).await?),
            None => None,
        };
        // A trim that a hold has refused is still due after the release.
        let is_settled = boundary.is_some() && !matches!(outcome, Some(Outcome::Rejected(_)));
        if is_settled && let Some(first_kept) = first_kept {
            self.trim_pass.lock().searched.insert(stream, first_kept);
        }
        Ok(outcome)
    }
}

/// Whether half of a quota of bytes is used. Only then is a cut into a run worth a store request. `known` caches the
/// usage of prefixes.
fn is_short_of_space(view: &View, stream: &Stream, known: &mut BTreeMap<String, u64>) -> bool {
    let name = canonical_name(&stream.name);
    let mut usage = |prefix: &str| match known.get(prefix) {
        Some(bytes) => *bytes,
        None => *known.entry(prefix.to_owned()).or_insert(view.usage(prefix).bytes),
    };
    view.quotas_for(&name).any(|(prefix, quota)| quota.bytes.is_some_and(|limit| usage(prefix) >= limit / 2))
}
