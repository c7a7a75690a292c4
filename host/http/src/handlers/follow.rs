//! Streams a live read as server-sent events until `--sse-life` or its credential expires.

use crate::access::limit_wait;
use crate::body::{Body, BoxError};
use crate::counters::Gauge;
use crate::error::RETRY_AFTER;
use crate::fanout::{MAX_PIECE, Next, ReadError, Reader};
use crate::handlers::live;
use crate::shared::Shared;
use crate::target::Target;
use crate::upload::Upload;
use bytes::Bytes;
use futures_util::StreamExt;
use headwater_env::wake::Relay;
use headwater_env::{BoxFuture, count};
use headwater_metadata::Position;
use headwater_node_protocol::sse::{Encoder, Encoding, State};
use headwater_node_stream::{Read, ReadFrom, StreamError};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Approximate size of one read.
pub const EVENTS: u64 = 256 << 10;

/// The state of one SSE response.
pub struct Follower {
    encoder: Encoder,
    /// Where the response begins, until it has encoded a byte.
    start: Option<Position>,
    /// Where the read in flight ends, or the next one begins.
    position: Position,
    /// Whether that position is the tail.
    up_to_date: bool,
    read: Option<Read>,
    /// Bytes taken from `read` and not yet encoded.
    unsent: Bytes,
    /// Resolves when the response's time is up or it is interrupted. Registered once, not for every event.
    ended: Relay<BoxFuture<'static, ()>>,
    cursor: u64,
    shared: Arc<Shared>,
    reader: Reader,
    over: bool,
    _waiting: Gauge,
}

impl Follower {
    /// Begins with what was read already, and ends no later than the request's credential expires.
    pub fn new(
        shared: Arc<Shared>,
        mut reader: Reader,
        target: &Target,
        read: Read,
        cursor: u64,
        upload: &Upload,
    ) -> Follower {
        let encoding = Encoding::of(&read.content_type);
        // Jitter spreads the reconnects.
        let (env, life) = (&shared.env, shared.settings.sse_life);
        let early = live::within(life / 6, env.entropy.u64());
        let expired = env.clock.sleep(limit_wait(upload.credential.as_ref(), env, life - early));
        let interrupted = shared.interruption(upload.reader.as_deref());
        let ended = async move {
            tokio::select! {
                biased;
                _ = interrupted => {}
                () = expired => {}
            }
        };
        reader.is_confirmed |= read.up_to_date;
        Follower {
            encoder: Encoder::new(encoding, target.lineage.clone(), read.start),
            start: Some(read.start),
            position: read.next,
            up_to_date: read.up_to_date,
            read: Some(read),
            unsent: Bytes::new(),
            ended: Relay::new(Box::pin(ended)),
            cursor,
            reader,
            over: false,
            _waiting: Gauge::new(&shared.counters, |c| &c.live_readers),
            shared,
        }
    }

    /// The events as the body of a response. With `reports_start`, a control event first gives the offset at which
    /// they begin, because an event source cannot read headers.
    pub fn into_body(self, reports_start: bool) -> Body {
        let mut opening = self.shared.retry();
        if reports_start {
            self.encoder
                .control(State { up_to_date: false, closed: false, cursor: self.cursor }, &mut opening);
        }
        let opening = futures_util::stream::iter([Ok(Frame::data(Bytes::from(opening)))]);
        let events = futures_util::stream::unfold(Box::new(self), |mut follower| async move {
            let next = follower.next().await?;
            Some((next.map(Frame::data), follower))
        });
        Body::Stream(StreamBody::new(opening.chain(events)).boxed_unsync())
    }

    async fn next(&mut self) -> Option<Result<Bytes, BoxError>> {
        loop {
            if self.over {
                return None;
            }
            let events = match self.read.take() {
                Some(read) => match self.piece(read).await {
                    Ok(events) => events.into(),
                    // Abort the response: the announced data is missing.
                    Err(error) => {
                        self.over = true;
                        return Some(Err(error.into()));
                    }
                },
                None => self.follow().await?,
            };
            if !events.is_empty() {
                return Some(Ok(events));
            }
        }
    }

    /// The next piece of a read, as events.
    async fn piece(&mut self, mut read: Read) -> Result<String, StreamError> {
        let done = State { up_to_date: read.up_to_date, closed: read.eof, cursor: self.cursor };
        if read.eof
            && let Some(reason) = self.reader.close_reason()
        {
            self.encoder.set_close_reason(reason);
        }
        if self.unsent.is_empty() {
            let Some(piece) = read.body.next().await else {
                self.over = read.eof;
                return Ok(self.encoder.piece(&[], Some(done), self.cursor));
            };
            self.unsent = piece?;
        }
        let piece = self.unsent.split_to(self.unsent.len().min(MAX_PIECE));
        self.look_back(&piece).await?;
        read.start.0 += piece.len() as u64;
        if read.start == read.next {
            self.over = read.eof;
            return Ok(self.encoder.piece(&piece, Some(done), self.cursor));
        }
        self.read = Some(read);
        Ok(self.encoder.piece(&piece, None, self.cursor))
    }

    /// Before the first bytes, gives the encoder the state of a reader that had stayed connected.
    async fn look_back(&mut self, piece: &[u8]) -> Result<(), StreamError> {
        let Some(start) = self.start.take_if(|_| !piece.is_empty()) else { return Ok(()) };
        match self.encoder.lookback(piece) {
            0 => Ok(()),
            len => Box::pin(self.resume(Position(start.0 - len), start)).await,
        }
    }

    async fn resume(&mut self, mut from: Position, start: Position) -> Result<(), StreamError> {
        let mut before = Vec::new();
        while from < start {
            match self.reader.current(ReadFrom::At(from), start.0 - from.0, None).await {
                Ok(mut read) if !read.is_empty() => {
                    while from < start
                        && let Some(bytes) = read.body.next().await.transpose()?
                    {
                        let len = bytes.len().min((start.0 - from.0) as usize);
                        before.extend_from_slice(&bytes[..len]);
                        from.0 += len as u64;
                    }
                }
                Err(ReadError::Gone(earliest)) if earliest > from => (from, before) = (earliest, Vec::new()),
                // The client reconnects.
                _ => {
                    let reason = "failed to read the bytes before the offset";
                    return Err(StreamError::Unavailable { reason, retry_after: RETRY_AFTER });
                }
            }
        }
        self.encoder.resume(&before);
        Ok(())
    }

    /// Waits for data. Keep-alive comments detect disconnected readers.
    async fn follow(&mut self) -> Option<Bytes> {
        let next = tokio::select! {
            biased;
            () = &mut self.ended => return None,
            next = self.reader.next(self.position, EVENTS) => next,
        };
        // The tail may only now be confirmed.
        let is_news = |read: &Read| !read.is_empty() || read.eof || (read.up_to_date && !self.up_to_date);
        match next {
            Ok(Next::Append(append)) => {
                (self.position, self.up_to_date) = (append.extent.next, true);
                self.look_back(&append.bytes).await.ok()?;
                Some(append.events(&mut self.encoder, self.cursor))
            }
            Ok(Next::Own(extent, bytes)) => {
                (self.position, self.up_to_date) = (extent.next, true);
                self.look_back(&bytes).await.ok()?;
                let state = State { up_to_date: true, closed: false, cursor: self.cursor };
                Some(self.encoder.piece(&bytes, Some(state), self.cursor).into())
            }
            Ok(Next::Read(read)) if !is_news(&read) => Some(Bytes::from_static(b":\n\n")),
            Ok(Next::Read(read)) => {
                (self.position, self.up_to_date) = (read.next, read.up_to_date);
                self.read = Some(read);
                Some(Bytes::new())
            }
            // Deleted, trimmed or without an owner: the client finds out when it reconnects.
            Err(error) => {
                tracing::debug!(?error, "live read ended");
                Box::pin(self.shared.sent_away()).await;
                None
            }
        }
    }
}

impl Shared {
    /// The SSE `retry` field that starts a response.
    pub fn retry(&self) -> String {
        live::retry(self.counters.live_readers.load(Relaxed), self.env.entropy.u64())
    }

    /// Staggers disconnects so that readers do not all reconnect at once.
    pub async fn sent_away(&self) {
        count(&self.counters.sent_away);
        let stay = live::spread(self.counters.live_readers.load(Relaxed), self.env.entropy.u64());
        let mut stop = self.stop.subscribe();
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.env.clock.sleep(stay) => {}
        }
    }
}
