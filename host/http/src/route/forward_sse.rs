//! Forwards only complete server-sent events, so that the response ends cleanly if the owner dies and the
//! client reconnects from its last offset.
//!
//! A `data` event and the following `control` event form one unit. A very large event is sent in parts to
//! bound memory. If it is cut short, the response is aborted.
//!
//! The owner keeps sending while the client is slow. If there is no memory for that, the response ends after the events
//! that it has begun, and the client reconnects from its last offset.

use crate::body::{Body, BoxError};
use crate::capacity::admission::AdmittedReader;
use crate::capacity::{Charge, EventQueue, Origin, Parked, SMALL_PIECE, Use};
use crate::counters::Gauge;
use crate::shared::Shared;
use bytes::{Bytes, BytesMut};
use headwater_env::{BoxFuture, count};
use headwater_node_peer::ForwardBody;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::sync::Arc;

/// The events of another node.
pub fn events(body: ForwardBody, shared: Arc<Shared>, reader: Option<&AdmittedReader>) -> Body {
    let forwarder = Forwarder {
        input: Some(Input { body, pieces: Pieces::default() }),
        parked: None,
        unsent: Bytes::new(),
        is_inside_event: false,
        queue: EventQueue::new(shared.clone()),
        interrupted: Box::pin(shared.interruption(reader)),
        _waiting: Gauge::new(&shared.counters, |c| &c.live_readers),
        shared,
    };

    let frames = futures_util::stream::try_unfold(Box::new(forwarder), |mut forwarder| async move {
        let frame = forwarder.next().await?;
        Ok::<_, BoxError>(frame.map(|frame| (Frame::data(frame), forwarder)))
    });
    Body::Stream(StreamBody::new(frames).boxed_unsync())
}

/// The state of one forwarded response.
struct Forwarder {
    /// Set until the first frame.
    input: Option<Input>,
    /// The same between two frames, unless there was no memory for it.
    parked: Option<Parked<Input>>,
    /// The rest of events that go out in small frames. It is not parked, because an eviction would cut an event.
    unsent: Bytes,
    /// Whether the client has only a part of a very large event, even with `unsent`.
    is_inside_event: bool,
    queue: EventQueue,
    interrupted: BoxFuture<'static, &'static str>,
    shared: Arc<Shared>,
    _waiting: Gauge,
}

/// What the owner has sent, and the client has not got yet.
struct Input {
    body: ForwardBody,
    pieces: Pieces,
}

/// Events for which their share has no room.
struct Charged {
    events: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.events
    }
}

impl Forwarder {
    async fn next(&mut self) -> Result<Option<Bytes>, BoxError> {
        self.queue.ready().await;
        if !self.unsent.is_empty() {
            return Ok(Some(self.small_frame()));
        }

        let Some(mut input) = self.input.take().or_else(|| self.parked.take()?.take()) else {
            return self.end_early();
        };
        let Some(events) = self.receive(&mut input).await? else { return Ok(None) };

        // Copied, because a slice would keep the whole buffer alive.
        let events = Bytes::copy_from_slice(&events);
        let frame = if let Some(frame) = self.queue.reserve(events.clone()) {
            self.queue.push(frame)
        } else if let Some(_charge) = self.shared.capacity.ledger.try_charge(Use::Connection, events.len()) {
            self.unsent = Bytes::from_owner(Charged { events, _charge });
            self.small_frame()
        } else {
            return self.end_early();
        };
        self.is_inside_event = input.pieces.parted;

        let bytes = Origin::Peer.memory_for(u64::MAX) + input.pieces.held.len();
        self.parked = Parked::new(input, self.shared.capacity.responses.as_ref(), bytes);
        Ok(Some(frame))
    }

    fn small_frame(&mut self) -> Bytes {
        let frame = self.unsent.split_to(self.unsent.len().min(SMALL_PIECE));
        self.queue.push(frame)
    }

    /// Ends the response for lack of memory.
    fn end_early(&self) -> Result<Option<Bytes>, BoxError> {
        if self.is_inside_event {
            return Err("no memory for the rest of a forwarded event".into());
        }
        count(&self.shared.counters.sent_away);
        Ok(None)
    }

    /// Waits for bytes that are ready to be sent. Returns `None` if the response ends.
    async fn receive(&mut self, input: &mut Input) -> Result<Option<Bytes>, BoxError> {
        loop {
            let frame = tokio::select! {
                biased;
                _ = &mut self.interrupted, if !input.pieces.parted => None,
                frame = input.body.frame() => frame,
            };
            match frame {
                None => return Ok(None),
                Some(Ok(frame)) => {
                    let events = frame.into_data().map(|bytes| input.pieces.take(&bytes)).unwrap_or_default();
                    if !events.is_empty() {
                        return Ok(Some(events));
                    }
                }
                Some(Err(error)) if input.pieces.parted => return Err(error),
                Some(Err(error)) => {
                    tracing::debug!(%error, "forwarded event stream was interrupted");
                    count(&self.shared.counters.mended);
                    self.shared.sent_away().await;
                    return Ok(None);
                }
            }
        }
    }
}

/// Buffered bytes of incomplete events.
#[derive(Default)]
struct Pieces {
    held: BytesMut,
    /// Where the last event begins.
    event: usize,
    /// Up to where its end was looked for.
    seen: usize,
    /// The beginning of the last event was passed on already, or of the one before a `control` event.
    parted: bool,
    /// The last event itself is the one whose beginning is gone.
    headless: bool,
}

impl Pieces {
    /// Appends input and returns the bytes that are ready to send.
    fn take(&mut self, bytes: &[u8]) -> Bytes {
        self.held.extend_from_slice(bytes);

        let mut whole = 0;
        while let Some(end) = self.held[self.seen..].windows(2).position(|two| two == b"\n\n") {
            let end = self.seen + end + 2;
            // Only data is so large that it goes out in parts.
            if !std::mem::take(&mut self.headless) && !self.held[self.event..end].starts_with(DATA) {
                whole = end;
                self.parted = false;
            }
            self.event = end;
            self.seen = end;
        }

        // The terminator may be split across frames.
        self.seen = self.seen.max(self.held.len().saturating_sub(1));
        if self.held.len() - whole > MAX_BUFFERED {
            // Keep the last byte, which may start a terminator.
            whole = self.held.len() - 1;
            self.headless |= self.event < whole;
            self.parted = true;
            self.event = self.event.max(whole);
        }

        self.event -= whole;
        self.seen -= whole;
        self.held.split_to(whole).freeze()
    }
}

const DATA: &[u8] = b"event: data\n";
/// Buffer limit per reader, in bytes.
const MAX_BUFFERED: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_metadata::{Position, StreamId};
    use headwater_node_protocol::sse::{Encoder, Encoding, State};
    use proptest::prelude::*;

    /// The chunks that a node sends.
    fn sent(texts: &[String]) -> Vec<String> {
        let mut encoder = Encoder::new(Encoding::Text, StreamId(1).into(), Position(0));
        let state = State { up_to_date: true, closed: false, cursor: 1 };
        let mut all = vec!["retry:700\n\n".to_owned()];
        for text in texts {
            all.push(encoder.piece(text.as_bytes(), Some(state), 1));
            all.push(":\n\n".to_owned());
        }
        all
    }

    /// A client with a partial event must not mistake the end of the connection for the end of the event.
    #[test]
    fn large_events_are_forwarded_in_parts() {
        let text = "x".repeat(4 << 20);
        let all = sent(std::slice::from_ref(&text)).concat();
        let mut relay = Pieces::default();
        let mut passed = Vec::new();
        let mut parts = 0;
        let control = all.find("event: control").unwrap();
        for part in all.as_bytes().chunks(70_001) {
            passed.extend_from_slice(&relay.take(part));
            assert!(relay.held.len() <= MAX_BUFFERED);
            parts += usize::from(relay.parted);
            assert_eq!(relay.parted, passed.len() > 100 && passed.len() < control, "after {}", passed.len());
        }
        assert!(parts > 10 && passed == all.as_bytes(), "{parts} parts, {} bytes", passed.len());
    }

    proptest! {
        /// Cases: RTE-08.
        #[test]
        fn only_complete_events_are_forwarded(
            texts in prop::collection::vec("[a\n: ]{0,6}|event: control\n\n|event: data", 0..5),
            cuts in prop::collection::vec(1usize..60, 1..6),
            broken in 0usize..600,
        ) {
            let pieces = sent(&texts);
            let all = pieces.concat();
            let came = &all.as_bytes()[..broken.min(all.len())];
            let (mut relay, mut passed, mut at, mut turn) = (Pieces::default(), Vec::new(), 0, 0);
            while at < came.len() {
                let end = (at + cuts[turn % cuts.len()]).min(came.len());
                passed.extend_from_slice(&relay.take(&came[at..end]));
                (at, turn) = (end, turn + 1);
            }
            // Exactly the complete events.
            let mut whole = String::new();
            for piece in &pieces {
                if whole.len() + piece.len() > came.len() {
                    break;
                }
                whole.push_str(piece);
            }
            prop_assert_eq!(String::from_utf8(passed).unwrap(), whole);
        }
    }
}
