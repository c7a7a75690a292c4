//! What a fork begins with: finds the source and the place in it, and has the source committed up to
//! there before the fork is proposed, so that no later crash takes back what the fork stands on.
//!
//! While the source is open this is its owner's business; one that is open nowhere can be forked by
//! whoever is asked. The proposal names the source's id and epoch and is refused when somebody else has
//! opened it meanwhile. A fork remembers nothing of its source's writers.

use super::Inner;
use super::api::{Create, ForkFrom, ReadFrom, StreamError};
use super::chain;
use super::create::Registered;
use super::open::{OpenStream, Phase};
use super::read::{Missed, Place};
use super::uses::InUse;
use futures_util::stream::StreamExt;
use headwater_env::{count, fail_point};
use headwater_metadata::{Expiry, ForkOf, Position, Stream, StreamId, View};
use headwater_node_protocol::limits::MAX_FORK_CHAIN;
use headwater_node_protocol::media::{is_json, same_type};
use headwater_node_protocol::messages::{Boundaries, Skipped};
use std::sync::Arc;
use std::time::Duration;

/// Pause before a source that changed hands is looked at again.
const AGAIN: Duration = Duration::from_millis(5);

/// The source as it was found.
struct Source {
    id: StreamId,
    content_type: Arc<str>,
    start: Position,
    tail: Position,
    /// Open here: kept in use until the fork is registered.
    open: Option<InUse>,
}

impl Inner {
    /// Registers a fork.
    pub(super) async fn register_fork(
        self: &Arc<Self>,
        create: &Create,
        from: &ForkFrom,
        until: Duration,
    ) -> Result<Registered, StreamError> {
        loop {
            self.check()?;
            match self.try_fork(create, from, until).await {
                Ok(Registered::Refused(why)) => tracing::debug!(name = %create.name, %why, "not forked yet"),
                Ok(registered) => return Ok(registered),
                Err(Missed::Failed(error)) => return Err(error),
                Err(Missed::Look) => {}
            }
            if self.left(until).is_zero() {
                return Err(StreamError::unavailable("the source of the fork changes hands"));
            }
            self.env.clock.sleep(AGAIN).await;
        }
    }

    async fn try_fork(
        self: &Arc<Self>,
        create: &Create,
        from: &ForkFrom,
        until: Duration,
    ) -> Result<Registered, Missed> {
        let gone = || StreamError::unavailable("the source of the fork, or the fork, has just been deleted");
        let source = self.source(from.id.ok_or_else(gone)?, until).await?;
        if !from.inherits_content_type && !same_type(&create.content_type, &source.content_type) {
            let expected = source.content_type.clone();
            return Err(self.refuse_fork(&source, StreamError::ContentType { expected }).await);
        }
        let anchor = match from.at {
            ReadFrom::Start => source.start,
            ReadFrom::Now => source.tail,
            ReadFrom::At(position) => position,
        };
        if anchor < source.start {
            return Err(self.refuse_fork(&source, StreamError::Gone { start: source.start }).await);
        }
        // Messages are counted in what is committed; for bytes the place is known at once.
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
            return Err(self.refuse_fork(&source, why).await);
        }
        if let Some(open) = &source.open {
            self.committed(open.stream(), needed, until).await?;
        }
        fail_point!("fork.committed");
        let view = self.log.view();
        let there =
            view.stream(source.id).filter(|it| !it.deleted && it.end >= needed).ok_or(Missed::Look)?;
        if chain_length(&view, there) >= MAX_FORK_CHAIN {
            return Err(Missed::Failed(StreamError::ForkChain));
        }
        let epoch = source.open.as_ref().map_or(there.epoch, |open| open.stream().epoch);
        let at = match counts {
            false => needed,
            true => match self.skip_messages(&view, there, anchor, source.tail, from.past).await? {
                Some(at) => at,
                None => {
                    let why = StreamError::ForkBeyondTail { tail: source.tail };
                    return Err(self.refuse_fork(&source, why).await);
                }
            },
        };
        let (content_type, expiry) = inherited(create, from, there);
        let settled = Create { content_type: content_type.clone(), expiry, ..create.clone() };
        let registered =
            self.register(&settled, Some(ForkOf { source: source.id, epoch, at }), until).await?;
        if let Registered::New(_) = registered {
            count(&self.counters.forks);
        }
        Ok(registered)
    }

    /// The source as of a moment after this call began.
    async fn source(self: &Arc<Self>, id: StreamId, until: Duration) -> Result<Source, Missed> {
        let place = self.find(id, false, until).await.map_err(|error| match error {
            StreamError::NotFound => StreamError::SourceNotFound,
            StreamError::Deleted => StreamError::SourceDeleted,
            error => error,
        })?;
        match place {
            Place::Here(open) => {
                let stream = open.stream();
                Ok(Source {
                    id,
                    content_type: stream.content_type.clone(),
                    start: self.start_of(id),
                    tail: stream.published().durable,
                    open: Some(open),
                })
            }
            Place::Objects(stream) => Ok(Source {
                id,
                content_type: stream.content_type.clone(),
                start: stream.start,
                tail: stream.end,
                open: None,
            }),
        }
    }

    /// A refusal that follows from the source, given when what is known of the source is fresh.
    async fn refuse_fork(&self, source: &Source, why: StreamError) -> Missed {
        let proven = match &source.open {
            Some(open) => self.prove_for(open.stream()).await,
            None => Ok(()),
        };
        Missed::Failed(proven.err().unwrap_or(why))
    }

    /// Waits until the stream is committed up to `end`, which is durable.
    async fn committed(&self, stream: &OpenStream, end: Position, until: Duration) -> Result<(), Missed> {
        let mut watch = stream.watch();
        if watch.borrow().committed < end {
            count(&self.counters.fork_commits);
        }
        loop {
            let seen = *watch.borrow_and_update();
            if seen.committed >= end {
                return Ok(());
            }
            if let Phase::Ended(_) = seen.phase {
                self.check()?;
                return Err(Missed::Look);
            }
            self.signal.request();
            if self.env.timeout(self.left(until), watch.changed()).await.is_none() {
                let reason = "the source of the fork could not be committed in time";
                return Err(StreamError::unavailable(reason).into());
            }
        }
    }

    /// The place after `count` messages from `from` on, if the append there has so many before `end`.
    async fn skip_messages(
        &self,
        view: &View,
        stream: &Stream,
        from: Position,
        end: Position,
        mut count: u64,
    ) -> Result<Option<Position>, Missed> {
        let pieces = chain::pieces(view, stream, from, end, u64::MAX).ok_or(Missed::Look)?;
        if pieces.is_empty() {
            return Ok(None);
        }
        let mut body = self.bytes_in(pieces).await?;
        let (mut at, mut boundaries) = (from, Boundaries::default());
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

    /// Whether a fork that exists begins where a repeated create asks for it. Without an offset the create
    /// asks for the tail of its own time, which any place may have been. What was trimmed since cannot be counted
    /// again: a place that may be the one is taken for it.
    pub(super) async fn is_fork_point(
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
            // The source began then where the fork does, or before that if the fork was trimmed since.
            ReadFrom::Start if !counts => {
                return Ok(at.0.checked_sub(from.past).is_some_and(|first| first <= fork.start.0));
            }
            ReadFrom::Start => (fork.start, fork.start > Position(0)),
        };
        // What the fork begins with is the same as in the source, which may be deleted by now.
        match self.skip_messages(view, fork, first, at, from.past).await {
            Ok(end) => Ok(end == Some(at) || end.is_none() && trimmed),
            Err(Missed::Failed(error)) => Err(error),
            Err(Missed::Look) => Err(StreamError::unavailable("the stream changes under the request")),
        }
    }
}

/// How many streams a fork and its sources are, itself included.
fn chain_length(view: &View, stream: &Stream) -> usize {
    let source = |stream: &&Stream| stream.fork.and_then(|fork| view.stream(fork.source)).map(|it| &**it);
    std::iter::successors(Some(stream), source).count()
}

/// Content type and expiry of a fork: what the create says, or the source's.
pub(super) fn inherited<'a>(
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
