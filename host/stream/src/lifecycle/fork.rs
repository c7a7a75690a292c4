//! Resolves a fork's source and position.
//!
//! The source is committed up to the fork point before the fork is proposed, so a crash cannot remove
//! inherited data. Only its owner forks an open source; any node may fork the others. The proposal carries
//! the source's id and epoch, and is rejected if it has been opened since. Forks do not inherit producer
//! state.

use crate::Inner;
use crate::api::{Create, ForkFrom, ReadFrom, StreamError};
use crate::lifecycle::create::Registered;
use crate::lifecycle::expiry;
use crate::open::{OpenStream, Phase};
use crate::read::chain;
use crate::read::{AttemptError, Location, ends_at_gap};
use crate::usage::InUse;
use futures_util::stream::StreamExt;
use headwater_node_env::{count, fail_point};
use headwater_node_metadata::{Expiry, ForkOf, Position, Stream, StreamId, View};
use headwater_node_protocol::limits::MAX_FORK_CHAIN;
use headwater_node_protocol::media::{is_json, same_type};
use headwater_node_protocol::messages::{Boundaries, Skipped};
use std::sync::Arc;
use std::time::Duration;

/// Delay before retrying after the source's ownership changed.
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// A snapshot of the source.
struct Source {
    id: StreamId,
    content_type: Arc<str>,
    start: Position,
    tail: Position,
    /// Keeps a locally open source in use until the fork is registered.
    open: Option<InUse>,
}

impl Inner {
    /// Registers a fork.
    pub(crate) async fn register_fork(
        self: &Arc<Self>,
        create: &Create,
        from: &ForkFrom,
        deadline: Duration,
    ) -> Result<Registered, StreamError> {
        loop {
            self.check_session()?;
            match self.try_fork(create, from, deadline).await {
                Ok(Registered::Rejected(why)) => {
                    tracing::debug!(name = ?create.name, %why, "fork was rejected")
                }
                Ok(registered) => return Ok(registered),
                Err(AttemptError::Failed(error)) => return Err(error),
                Err(AttemptError::Retry) => {}
            }
            if self.remaining(deadline).is_zero() {
                return Err(StreamError::unavailable("ownership of the fork's source is changing"));
            }
            self.env.clock.sleep(RETRY_DELAY).await;
        }
    }

    async fn try_fork(
        self: &Arc<Self>,
        create: &Create,
        from: &ForkFrom,
        deadline: Duration,
    ) -> Result<Registered, AttemptError> {
        let Some(id) = from.id else { return Err(self.missing_source(from).await.into()) };
        let source = self.source(id, deadline).await?;
        if !from.inherits_content_type && !same_type(&create.content_type, &source.content_type) {
            let expected = source.content_type.clone();
            return Err(self.reject_fork(&source, StreamError::ContentType { expected }).await);
        }

        let anchor = match from.at {
            ReadFrom::Start => source.start,
            ReadFrom::Now => source.tail,
            ReadFrom::At(position) => position,
        };
        if anchor < source.start {
            return Err(self.reject_fork(&source, StreamError::Gone { start: source.start }).await);
        }

        // Counting messages needs committed data. A byte sub-offset resolves immediately.
        let counts = from.past > 0 && is_json(&source.content_type);
        let needed = match counts {
            true => source.tail.max(anchor),
            false => Position(anchor.0.saturating_add(from.past)),
        };
        if needed > source.tail {
            let tail = source.tail;
            let why = match anchor > tail {
                true => StreamError::BeyondTail { tail },
                false => StreamError::ForkBeyondTail { tail },
            };
            return Err(self.reject_fork(&source, why).await);
        }

        if let Some(open) = &source.open {
            if open.stream().published().committed < needed {
                count(&self.counters.fork_commits);
            }
            self.wait_committed(open.stream(), needed, deadline).await?;
        }
        fail_point!("fork.committed");

        let view = self.log.view();
        let current =
            view.stream(source.id).filter(|it| !it.deleted && it.end >= needed).ok_or(AttemptError::Retry)?;
        // The fork would pass for a complete copy. An explicit offset can still salvage the data.
        if from.at == ReadFrom::Now && ends_at_gap(current) {
            return Err(StreamError::Damaged { at: current.end }.into());
        }
        if chain_length(&view, current) >= MAX_FORK_CHAIN {
            return Err(AttemptError::Failed(StreamError::ForkChain));
        }

        let epoch = source.open.as_ref().map_or(current.epoch, |open| open.stream().epoch);
        let at = match counts {
            false => needed,
            true => match self.skip_messages(&view, current, anchor, source.tail, from.past).await? {
                Some(at) => at,
                None => {
                    let why = StreamError::ForkBeyondTail { tail: source.tail };
                    return Err(self.reject_fork(&source, why).await);
                }
            },
        };

        let (content_type, expiry) = inherited(create, from, current);
        // Only a hold keeps a source beyond its expiry time, and the fork would be gone at once.
        let is_overdue = |now_ms| expiry::has_expired(expiry, now_ms, now_ms);
        let outlives_expiry =
            view.hold_of(&current.name).is_some() && self.earliest_ms().is_some_and(is_overdue);
        if outlives_expiry && create.expiry == Expiry::Never && view.hold_of(&create.name).is_none() {
            return Err(StreamError::ForkWouldExpire.into());
        }

        let settled = Create { content_type: content_type.clone(), expiry, ..create.clone() };
        let registered =
            self.register(&settled, Some(ForkOf { source: source.id, epoch, at }), deadline).await?;
        if let Registered::New(_) = registered {
            count(&self.counters.forks);
        }
        Ok(registered)
    }

    /// The error of a request that has found no source, and whose stream has since expired or been deleted.
    async fn missing_source(&self, from: &ForkFrom) -> StreamError {
        if let Err(error) = self.barrier().await {
            return error;
        }
        match self.log.view().stream_by_name(&from.source) {
            None => StreamError::SourceNotFound,
            // The request was parsed without the content type and the offsets of this stream.
            Some(_) => StreamError::unavailable("the source of the fork has just been created"),
        }
    }

    /// The source as of a moment after this call began.
    async fn source(self: &Arc<Self>, id: StreamId, deadline: Duration) -> Result<Source, AttemptError> {
        let location = self.find(id, false, deadline).await.map_err(|error| match error {
            StreamError::NotFound => StreamError::SourceNotFound,
            StreamError::Deleted => StreamError::SourceDeleted,
            error => error,
        })?;
        match location {
            Location::Here(open) => {
                let stream = open.stream();
                Ok(Source {
                    id,
                    content_type: stream.content_type.clone(),
                    start: self.start_of(id),
                    tail: stream.published().durable,
                    open: Some(open),
                })
            }
            Location::Objects(stream) => Ok(Source {
                id,
                content_type: stream.content_type.clone(),
                start: stream.start,
                tail: stream.end,
                open: None,
            }),
        }
    }

    /// Returns a source-dependent rejection after confirming that the source's state is current.
    async fn reject_fork(&self, source: &Source, why: StreamError) -> AttemptError {
        let proven = match &source.open {
            Some(open) => self.confirm_ownership(open.stream()).await,
            None => Ok(()),
        };
        AttemptError::Failed(proven.err().unwrap_or(why))
    }

    /// Waits until the stream is committed up to `end`, which is durable.
    pub(crate) async fn wait_committed(
        &self,
        stream: &OpenStream,
        end: Position,
        deadline: Duration,
    ) -> Result<(), AttemptError> {
        let mut watch = stream.watch();
        loop {
            let seen = *watch.borrow_and_update();
            if seen.committed >= end {
                return Ok(());
            }
            if let Phase::Ended(_) = seen.phase {
                self.check_session()?;
                return Err(AttemptError::Retry);
            }
            self.signal.request();
            if self.env.timeout_at(deadline, watch.changed()).await.is_none() {
                return Err(StreamError::unavailable("timed out committing the stream's recent data").into());
            }
        }
    }

    /// Returns the position `count` messages after `from`, if the append there has that many before `end`.
    async fn skip_messages(
        &self,
        view: &View,
        stream: &Stream,
        from: Position,
        end: Position,
        mut count: u64,
    ) -> Result<Option<Position>, AttemptError> {
        let pieces = chain::pieces(view, stream, from, end, u64::MAX).ok_or(AttemptError::Retry)?;
        if pieces.is_empty() {
            return Ok(None);
        }
        let mut body = self.bytes_in(stream.id, pieces).await?;
        let mut at = from;
        let mut boundaries = Boundaries::default();
        while let Some(piece) = body.next().await {
            let piece = piece?;
            match boundaries.skip(&piece, &mut count) {
                Skipped::To(len) => return Ok(Some(Position(at.0 + len as u64))),
                Skipped::Short => return Ok(None),
                Skipped::More => {}
            }
            at.0 += piece.len() as u64;
        }
        Ok(None)
    }

    /// Whether an existing fork matches the position in a repeated create. A request without an offset meant
    /// the tail at the time, so it matches any position. Trimmed messages cannot be recounted, so any
    /// plausible position matches.
    pub(crate) async fn is_fork_point(
        &self,
        view: &View,
        fork: &Stream,
        at: Position,
        from: &ForkFrom,
    ) -> Result<bool, StreamError> {
        let counts = from.past > 0 && is_json(&fork.content_type);
        let (first, trimmed) = match from.at {
            ReadFrom::Now => return Ok(from.past == 0),
            ReadFrom::At(position) if !counts => {
                return Ok(position.0.checked_add(from.past) == Some(at.0));
            }
            ReadFrom::At(position) => (position.max(fork.start), position < fork.start && position <= at),
            // At fork time the source started where the fork starts now, or earlier if the fork was trimmed
            // since.
            ReadFrom::Start if !counts => {
                return Ok(at.0.checked_sub(from.past).is_some_and(|first| first <= fork.start.0));
            }
            ReadFrom::Start => (fork.start, fork.start > Position(0)),
        };

        // Read through the fork: it has the same prefix, and the source may be deleted.
        match self.skip_messages(view, fork, first, at, from.past).await {
            Ok(end) => Ok(end == Some(at) || end.is_none() && trimmed),
            Err(AttemptError::Failed(error)) => Err(error),
            Err(AttemptError::Retry) => {
                Err(StreamError::unavailable("the stream changed during the request"))
            }
        }
    }
}

/// Length of the fork chain, including `stream`.
fn chain_length(view: &View, stream: &Stream) -> usize {
    let source = |stream: &&Stream| stream.fork.and_then(|fork| view.stream(fork.source)).map(|it| &**it);
    std::iter::successors(Some(stream), source).count()
}

/// Resolves a fork's content type and expiry, defaulting to the source's.
pub(crate) fn inherited<'a>(
    create: &'a Create,
    from: &ForkFrom,
    source: &'a Stream,
) -> (&'a Arc<str>, Expiry) {
    let content_type = if from.inherits_content_type { &source.content_type } else { &create.content_type };
    let expiry = match create.expiry {
        Expiry::Never => source.expiry,
        expiry => expiry,
    };
    (content_type, expiry)
}
