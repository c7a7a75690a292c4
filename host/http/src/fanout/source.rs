//! Reads a stream on whichever node owns it, and retries while it moves or fails over.

use super::query::{Extent, Query, ReadError, ReadResult};
use super::reader::Audiences;
use super::upstream;
use crate::error::RETRY_AFTER;
use crate::shared::Shared;
use crate::target::owner_of;
use futures_util::{StreamExt, stream};
use headwater_node_env::{Backoff, BoxFuture, count};
use headwater_node_metadata::{NodeId, Position, Session, StreamId};
use headwater_node_protocol::limits::REQUEST_TIMEOUT;
use headwater_node_stream::{Body, Log, ReadFrom, StreamError, should_reopen_here};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

const FIRST_RETRY_DELAY: Duration = Duration::from_millis(5);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(250);
/// How long reads are retried on a node that cannot serve them itself. An evicted node that can register again does
/// so in less.
const CUT_OFF_TIMEOUT: Duration = Duration::from_millis(750);

/// A stream with one lineage of offsets.
#[derive(Clone)]
pub(crate) struct Source {
    pub shared: Arc<Shared>,
    pub audiences: Arc<Audiences>,
    pub id: StreamId,
    pub offsets: StreamId,
    /// Whether the owner has just accepted the client's own request, and so has checked its token and made room.
    pub is_accepted: bool,
}

impl Source {
    /// Reads about `limit` bytes. The result may be empty before `wait` has passed. `node` is asked first.
    pub(crate) fn read(
        &self,
        from: ReadFrom,
        limit: u64,
        wait: Duration,
        node: Option<NodeId>,
    ) -> BoxFuture<'_, ReadResult> {
        Box::pin(self.retry(self.query(from, limit, wait), node))
    }

    /// Like [`Source::read`], but the body may continue with pushed appends. The caller must take them promptly.
    pub(crate) fn follow(&self, from: ReadFrom, limit: u64, wait: Duration) -> BoxFuture<'_, ReadResult> {
        Box::pin(self.retry(Query { wants_pushes: true, ..self.query(from, limit, wait) }, None))
    }

    fn query(&self, from: ReadFrom, limit: u64, wait: Duration) -> Query {
        Query {
            stream: self.id,
            offsets: self.offsets,
            from,
            limit,
            wait,
            is_new: wait.is_zero() && !self.is_accepted,
            is_authorized: self.shared.auth.is_some() || self.is_accepted,
            wants_pushes: false,
        }
    }

    /// Repeats a query for up to a request's deadline after its first failure.
    async fn retry(&self, mut query: Query, mut node: Option<NodeId>) -> ReadResult {
        let env = &self.shared.env;
        let mut backoff = Backoff::new(FIRST_RETRY_DELAY, MAX_RETRY_DELAY);
        let mut limit = query.wait + REQUEST_TIMEOUT;
        let mut deadline = None;
        loop {
            let cause = match env.timeout(limit, self.attempt(query, node.take())).await {
                Some(Err(ReadError::Moved(owner))) => {
                    node = Some(owner);
                    "timed out waiting for stream transfer".to_owned()
                }
                Some(Err(ReadError::Unavailable(cause))) => cause,
                Some(result) => return result,
                None => "timed out waiting for the stream's owner".to_owned(),
            };
            let now = env.clock.monotonic();
            let delay = backoff.next_delay();
            limit = deadline.get_or_insert(now + REQUEST_TIMEOUT).saturating_sub(now + delay);
            if limit.is_zero() || (limit < REQUEST_TIMEOUT - CUT_OFF_TIMEOUT && self.shared.is_cut_off()) {
                return Err(ReadError::Unavailable(cause));
            }
            tracing::debug!(stream = %self.id, cause, "retrying live read");
            count(&self.audiences.counters.retries);
            // A wait could not be told from an owner that hangs.
            query.wait = Duration::ZERO;
            env.clock.sleep(delay).await;
        }
    }

    async fn attempt(&self, query: Query, node: Option<NodeId>) -> ReadResult {
        let shared = &*self.shared;
        let remote = {
            let view = shared.log.view();
            let node = node.or_else(|| owner_of(&view, self.id)).filter(|node| *node != shared.node);
            let stream = node.and_then(|_| view.stream(self.id));
            let reopens_here =
                stream.is_some_and(|stream| should_reopen_here(&*shared.log, &view, stream, shared.node));
            node.filter(|_| !reopens_here).map(|node| view.session_of(node))
        };
        let session = match remote {
            None => return query.run(shared).await,
            Some(None) => return Err(ReadError::unavailable("stream owner is not registered")),
            Some(Some(session)) => session,
        };
        if shared.log.unreachable_for(session).is_some() {
            return Err(ReadError::unavailable(
                "stream owner is unreachable from this node; retry on another",
            ));
        }
        // The connection to an evicted owner may stay silent for much longer.
        let mut evicted = Box::pin(self.audiences.sessions.ended(&shared.log, session));
        let (extent, body) = tokio::select! {
            biased;
            result = upstream::send(self, session.node, query) => result?,
            () = &mut evicted => return Err(ReadError::unavailable("the stream's owner was evicted")),
        };
        Ok((extent, if query.wants_pushes { body.take_until(evicted).boxed() } else { body }))
    }

    /// Makes the body of a read continue from the current owner if it is interrupted.
    pub(crate) fn resumable(&self, extent: Extent, body: Body) -> Body {
        if extent.is_empty() {
            return stream::empty().boxed();
        }
        let end = extent.next.0;
        let next = move |(source, mut body, at): (Source, Body, u64)| async move {
            if at == end {
                return Ok(None);
            }
            let mut piece = body.next().await;
            if !matches!(piece, Some(Ok(_)))
                && let Ok((_, rest)) =
                    source.read(ReadFrom::At(Position(at)), end - at, Duration::ZERO, None).await
            {
                body = rest;
                piece = body.next().await;
            }
            let reason = "the stream changed during the read";
            let mut piece =
                piece.unwrap_or(Err(StreamError::Unavailable { reason, retry_after: RETRY_AFTER }))?;
            piece.truncate(usize::try_from(end - at).unwrap_or(usize::MAX));
            let at = at + piece.len() as u64;
            Ok::<_, StreamError>(Some((piece, (source, body, at))))
        };
        stream::try_unfold((self.clone(), body, extent.start.0), next).boxed()
    }
}

/// Signals changes of the registered sessions, so that reads need not wake for every other metadata change.
#[derive(Default)]
pub(crate) struct Sessions(OnceLock<watch::Receiver<()>>);

impl Sessions {
    /// Resolves once the session is no longer registered.
    fn ended(&self, log: &Arc<dyn Log>, session: Session) -> impl Future<Output = ()> + use<> {
        let mut changes = self.0.get_or_init(|| watch_sessions(log.clone())).clone();
        let log = log.clone();
        async move {
            while log.view().session_of(session.node) == Some(session) && changes.changed().await.is_ok() {}
        }
    }
}

fn watch_sessions(log: Arc<dyn Log>) -> watch::Receiver<()> {
    let (sender, receiver) = watch::channel(());
    tokio::spawn(async move {
        let mut views = log.views();
        let mut known = Vec::new();
        loop {
            let sessions: Vec<Session> = log.view().sessions().map(|live| live.session).collect();
            if sessions != known {
                known = sessions;
                sender.send_replace(());
            }
            tokio::select! {
                biased;
                () = sender.closed() => return,
                changed = views.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    });
    receiver
}
