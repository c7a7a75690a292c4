//! Streams a live read as server-sent events until `--sse-life` or its credential expires.
//!
//! While it waits for its client, a response keeps the rest of a read only if there is memory for that. Otherwise it
//! keeps just its position, and reads again.

use crate::access::limit_wait;
use crate::body::{Body, BoxError};
use crate::capacity::{EventQueue, Origin, Parked, Reservation, SMALL_PIECE, SMALLEST_PIECE};
use crate::counters::Gauge;
use crate::error::RETRY_AFTER;
use crate::exchange::Exchange;
use crate::fanout::{MAX_PIECE, Next, ReadError, Reader};
use crate::response::live;
use crate::shared::Shared;
use crate::target::Target;
use bytes::Bytes;
use futures_util::StreamExt;
use headwater_node_env::wake::Relay;
use headwater_node_env::{BoxFuture, count};
use headwater_node_metadata::Position;
use headwater_node_protocol::sse::{Encoder, Encoding, State};
use headwater_node_stream::{Read, ReadFrom, StreamError};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Approximate size of one read.
pub(crate) const EVENTS: u64 = 256 << 10;
/// The size of a read if there is memory for its frame, but none to keep a rest. Below [`MAX_PIECE`], so it is exact.
const ONE_FRAME: u64 = 48 << 10;

/// The state of one SSE response.
pub(crate) struct Follower {
    encoder: Encoder,
    /// Where the response begins, until it has encoded a byte.
    start: Option<Position>,
    /// The position after the last byte that was encoded.
    position: Position,
    /// Whether that position is the tail.
    up_to_date: bool,
    /// What follows that position, if it was read already.
    parked: Option<Parked<Backlog>>,
    queue: EventQueue,
    /// Resolves when the response's time is up or it is interrupted. Registered once, not for every event.
    ended: Relay<BoxFuture<'static, ()>>,
    cursor: u64,
    shared: Arc<Shared>,
    reader: Reader,
    over: bool,
    _waiting: Gauge,
}

/// A read that is not completely encoded.
struct Backlog {
    read: Read,
    /// Bytes taken from the read and not yet encoded.
    unsent: Bytes,
}

/// What a reader has waited for.
enum Arrival {
    Frame(Bytes),
    Read(Read),
}

impl Follower {
    /// Begins with what was read already, and ends no later than the request's credential expires.
    pub(crate) fn new(
        shared: Arc<Shared>,
        mut reader: Reader,
        target: &Target,
        read: Read,
        cursor: u64,
        exchange: &Exchange,
    ) -> Follower {
        let encoding = Encoding::of(&read.content_type);

        // Jitter spreads the reconnects.
        let env = &shared.env;
        let life = shared.settings.sse_life;
        let early = live::within(life / 6, env.entropy.u64());
        let expired = env.clock.sleep(limit_wait(exchange.grant.as_deref(), env, life - early));
        let interrupted = shared.interruption(exchange.reader.as_deref());
        let ended = async move {
            tokio::select! {
                biased;
                _ = interrupted => {}
                () = expired => {}
            }
        };

        reader.is_confirmed |= read.up_to_date;
        reader.stay();
        let mut follower = Follower {
            encoder: Encoder::new(encoding, target.lineage.clone(), read.start),
            start: Some(read.start),
            position: read.start,
            up_to_date: false,
            parked: None,
            queue: EventQueue::new(shared.capacity.clone()),
            ended: Relay::new(Box::pin(ended)),
            cursor,
            reader,
            over: false,
            _waiting: Gauge::new(&shared.counters, |c| &c.live_readers),
            shared,
        };
        follower.park(Backlog { read, unsent: Bytes::new() });
        follower
    }

    /// The events as the body of a response. With `reports_start`, a control event first gives the offset at which
    /// they begin, because an event source cannot read headers.
    pub(crate) fn into_body(self, reports_start: bool) -> Body {
        let mut opening = self.shared.capacity.retry();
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
        while !self.over {
            self.queue.ready().await;
            match self.next_frame().await {
                Ok(frame) if frame.is_empty() => {}
                Ok(frame) => return Some(Ok(self.queue.push(frame))),
                // Abort the response: the announced data is missing.
                Err(error) => {
                    self.over = true;
                    return Some(Err(error.into()));
                }
            }
        }
        None
    }

    /// The next events, which may be none.
    async fn next_frame(&mut self) -> Result<Bytes, StreamError> {
        if let Some((backlog, reservation)) = self.parked.take().and_then(Parked::take) {
            return self.piece(backlog, reservation).await;
        }
        match self.follow().await {
            Some(Arrival::Frame(frame)) => Ok(frame),
            Some(Arrival::Read(read)) => self.piece(Backlog { read, unsent: Bytes::new() }, None).await,
            None if self.encoder.is_inside_event() => {
                let reason = "the stream changed during the read";
                Err(StreamError::Unavailable { reason, retry_after: RETRY_AFTER })
            }
            None => {
                self.over = true;
                Ok(Bytes::new())
            }
        }
    }

    /// The next piece of a read, as events. The backlog keeps its `reservation` while it waits for the store or the owner.
    async fn piece(
        &mut self,
        mut backlog: Backlog,
        reservation: Option<Reservation>,
    ) -> Result<Bytes, StreamError> {
        let Backlog { read, unsent } = &mut backlog;
        let done = State { up_to_date: read.up_to_date, closed: read.eof, cursor: self.cursor };
        if read.eof
            && let Some(reason) = self.reader.close_reason()
        {
            self.encoder.set_close_reason(reason);
        }

        while unsent.is_empty() && self.position < read.next {
            let Some(piece) = read.body.next().await else { break };
            *unsent = piece?;
        }
        self.look_back(unsent).await?;
        drop(reservation);

        let is_last = unsent.is_empty() || self.position.0 + unsent.len() as u64 == read.next.0;
        let frame = self.encode(unsent, is_last.then_some(done));
        if is_last && unsent.is_empty() {
            self.up_to_date = read.up_to_date;
            self.over = read.eof;
        } else {
            self.up_to_date = false;
            self.park(backlog);
        }
        Ok(frame)
    }

    /// Encodes as much of `unsent` as there is memory for, and removes that. `done` is the state after all of it.
    fn encode(&mut self, unsent: &mut Bytes, done: Option<State>) -> Bytes {
        let is_short_of_memory = self.is_short_of_memory();
        let mut most = if self.queue.has_room(MAX_PIECE) { MAX_PIECE } else { SMALL_PIECE };
        loop {
            let mut piece = &unsent[..unsent.len().min(most)];
            let ends_with_append = piece.len() == unsent.len() && done.is_some_and(|done| done.up_to_date);
            if is_short_of_memory && !ends_with_append {
                // The rest may be dropped, and the response should then be able to end.
                piece = &piece[..self.encoder.whole_events(piece)];
            }

            let mut encoder = self.encoder.clone();
            let mut events = encoder.piece(piece, done.filter(|_| piece.len() == unsent.len()), self.cursor);
            events.shrink_to_fit();
            if let Some(frame) = self.queue.reserve(events.into()) {
                if most < MAX_PIECE && !ends_with_append {
                    count(&self.shared.capacity.counters.shortened_events);
                }
                self.encoder = encoder;
                self.position.0 += piece.len() as u64;
                *unsent = unsent.slice(piece.len()..);
                return frame;
            }
            most = if piece.len() > SMALL_PIECE { SMALL_PIECE } else { SMALLEST_PIECE };
        }
    }

    /// Keeps the rest of a read for the next frame, if there is memory for it.
    fn park(&mut self, backlog: Backlog) {
        let share = self.shared.capacity.responses.as_ref().filter(|_| !backlog.read.is_empty());
        if share.is_some() && self.is_short_of_memory() {
            return;
        }

        // The rest keeps the whole of its current piece alive.
        let length = backlog.read.next.0 - self.position.0 + MAX_PIECE as u64;
        let bytes = share.map_or(0, |_| self.reader.origin().memory_for(length));
        self.parked = Parked::new(backlog, share, bytes);
    }

    /// Whether there may be no memory to keep the rest of a read.
    fn is_short_of_memory(&self) -> bool {
        let share = self.shared.capacity.responses.as_ref();
        share.is_some_and(|share| !share.has_room(Origin::Peer.memory_for(u64::MAX), self.queue.is_slow()))
    }

    /// How much to read at once, so that little of it has to be dropped.
    fn read_limit(&self) -> u64 {
        if !self.is_short_of_memory() {
            EVENTS
        } else if self.queue.has_room(MAX_PIECE) {
            ONE_FRAME
        } else {
            SMALL_PIECE as u64
        }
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

    /// Waits for data. Keep-alive comments detect disconnected readers. Returns `None` if the response must end.
    async fn follow(&mut self) -> Option<Arrival> {
        let limit = self.read_limit();
        let next = tokio::select! {
            biased;
            () = &mut self.ended, if !self.encoder.is_inside_event() => return None,
            next = self.reader.next(self.position, limit) => next,
        };

        // The tail may only now be confirmed.
        let is_news = |read: &Read| !read.is_empty() || read.eof || (read.up_to_date && !self.up_to_date);
        match next {
            Ok(Next::Append(append)) => {
                if self.start.is_some() {
                    self.look_back(&append.bytes).await.ok()?;
                }
                let Some(frame) = append.events(&mut self.encoder, self.cursor, |it| self.queue.reserve(it))
                else {
                    return Some(Arrival::Read(self.reader.buffered(append.extent, append.bytes.clone())));
                };
                self.position = append.extent.next;
                self.up_to_date = true;
                Some(Arrival::Frame(frame))
            }
            Ok(Next::Own(extent, bytes)) if bytes.len() <= SMALLEST_PIECE => {
                self.look_back(&bytes).await.ok()?;
                self.position = extent.next;
                self.up_to_date = true;
                let state = State { up_to_date: true, closed: false, cursor: self.cursor };
                Some(Arrival::Frame(self.encoder.piece(&bytes, Some(state), self.cursor).into()))
            }
            Ok(Next::Own(extent, bytes)) => Some(Arrival::Read(self.reader.buffered(extent, bytes))),
            Ok(Next::Read(read)) if !is_news(&read) => Some(Arrival::Frame(Bytes::from_static(b":\n\n"))),
            Ok(Next::Read(read)) => Some(Arrival::Read(read)),
            // Deleted, trimmed or without an owner: the client finds out when it reconnects.
            Err(error) => {
                tracing::debug!(?error, "live read ended");
                if matches!(error, ReadError::Unavailable(_)) {
                    count(&self.shared.counters.mended);
                }
                Box::pin(Follower::send_away(&self.shared)).await;
                None
            }
        }
    }

    /// Staggers disconnects so that readers do not all reconnect at once.
    async fn send_away(shared: &Shared) {
        count(&shared.counters.sent_away);
        let stay = live::spread(shared.counters.live_readers.load(Relaxed), shared.env.entropy.u64());
        let mut stop = shared.stop.subscribe();
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = shared.env.clock.sleep(stay) => {}
        }
    }
}
