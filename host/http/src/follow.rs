//! A live read as server-sent events: reads on as the stream grows, for about a minute, then the client
//! comes again. `sse.rs` has the form of the events.

use crate::Shared;
use crate::body::{Body, BoxError};
use crate::counters::Gauge;
use crate::live;
use crate::serve::Target;
use bytes::Bytes;
use futures_util::StreamExt;
use headwater_env::count;
use headwater_metadata::{Position, StreamId};
use headwater_node_protocol::sse::{Encoder, Encoding, State};
use headwater_node_stream::{Read, StreamError, Streams};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// About so many bytes are asked of the stream at once.
pub const EVENTS: u64 = 256 << 10;
/// A silent answer gets a comment after this time.
const SILENCE: Duration = Duration::from_secs(15);

/// The rest of a stream as events, for about a minute.
pub struct Follower {
    encoder: Encoder,
    /// Where the read under way ends, or the next one begins.
    position: Position,
    /// Whether the client is told there that this is all.
    up_to_date: bool,
    read: Option<Read>,
    /// When the answer ends so that the client comes again, monotonic.
    end: Duration,
    cursor: u64,
    shared: Arc<Shared>,
    streams: Streams,
    id: StreamId,
    /// Whose its offsets are.
    offsets: StreamId,
    over: bool,
    _waiting: Gauge,
}

impl Follower {
    /// Begins with what was read already.
    pub fn new(shared: Arc<Shared>, streams: Streams, target: &Target, read: Read, cursor: u64) -> Follower {
        let encoding = Encoding::of(&read.content_type);
        // Those who came together do not come again together.
        let life = shared.options.sse_life;
        let early = live::within(life / 6, shared.env.entropy.u64());
        Follower {
            encoder: Encoder::new(encoding, target.family.clone(), read.start),
            position: read.next,
            up_to_date: read.up_to_date,
            read: Some(read),
            end: shared.env.clock.monotonic() + life - early,
            cursor,
            streams,
            id: target.id,
            offsets: target.family.id(),
            over: false,
            _waiting: Gauge::new(&shared.counters, |c| &c.live_readers),
            shared,
        }
    }

    /// The events as the body of an answer.
    pub fn into_body(self) -> Body {
        let retry = futures_util::stream::iter([Ok(Frame::data(Bytes::from(self.shared.retry())))]);
        let events = futures_util::stream::unfold(self, |mut follower| async move {
            let next = follower.next().await?;
            Some((next.map(Frame::data), follower))
        });
        Body::Stream(StreamBody::new(retry.chain(events)).boxed_unsync())
    }

    async fn next(&mut self) -> Option<Result<Bytes, BoxError>> {
        loop {
            if self.over {
                return None;
            }
            let events = match self.read.take() {
                Some(read) => match self.piece(read).await {
                    Ok(events) => events,
                    // Broken off, not ended: what was announced is not there.
                    Err(error) => {
                        self.over = true;
                        return Some(Err(error.into()));
                    }
                },
                None => self.follow().await?,
            };
            if !events.is_empty() {
                return Some(Ok(Bytes::from(events)));
            }
        }
    }

    /// The next piece of a read, as events.
    async fn piece(&mut self, mut read: Read) -> Result<String, StreamError> {
        let done = State { up_to_date: read.up_to_date, closed: read.eof, cursor: self.cursor };
        let piece = match read.body.next().await {
            Some(piece) => piece?,
            None => {
                self.over = read.eof;
                return Ok(self.encoder.piece(&[], Some(done), self.cursor));
            }
        };
        read.start.0 += piece.len() as u64;
        let last = (read.start == read.next).then_some(done);
        let events = self.encoder.piece(&piece, last, self.cursor);
        match last {
            Some(_) => self.over = read.eof,
            None => self.read = Some(read),
        }
        Ok(events)
    }

    /// Waits for more. Nothing for a while is a comment, which finds out readers that are gone.
    async fn follow(&mut self) -> Option<String> {
        let left = self.end.saturating_sub(self.shared.env.clock.monotonic());
        if left.is_zero() {
            return None;
        }
        let wait = left.min(SILENCE);
        let mut stop = self.shared.stop.subscribe();
        let more = self.streams.follow(self.id, self.position, EVENTS, wait);
        let read = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return None,
            read = more => read,
        };
        let now = self.shared.log.view().stream(self.id).map(|stream| stream.offsets);
        // That there is no more may be known only now.
        let is_news = |read: &Read| !read.is_empty() || read.eof || (read.up_to_date && !self.up_to_date);
        match read {
            // Elsewhere it has lost something meanwhile: the client comes again and gets the new ones.
            Ok(_) if now.is_some_and(|now| now != self.offsets) => None,
            Ok(read) if !is_news(&read) => Some(":\n\n".to_owned()),
            Ok(read) => {
                self.position = read.next;
                self.up_to_date = read.up_to_date;
                self.read = Some(read);
                Some(String::new())
            }
            // Moved, fenced, deleted: the client comes again from its last offset and is told.
            Err(error) => {
                tracing::debug!(stream = %self.id, %error, "a live read ends");
                self.shared.sent_away().await;
                None
            }
        }
    }
}

impl Shared {
    /// What an event source is told first: when to come again.
    pub fn retry(&self) -> String {
        live::retry(self.counters.live_readers.load(Relaxed), self.env.entropy.u64())
    }

    /// Readers that all have to go at once go one after the other, so that the node that they come back to
    /// is not asked by all in one moment.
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
