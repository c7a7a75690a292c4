//! Forwards only complete server-sent events, so that the response ends cleanly if the owner dies and the
//! client reconnects from its last offset.
//!
//! A `data` event and the following `control` event form one unit. A very large event is sent in parts to
//! bound memory. If it is cut short, the response is aborted.

use crate::admission::AdmittedReader;
use crate::body::Body;
use crate::counters::Gauge;
use crate::shared::Shared;
use bytes::{Bytes, BytesMut};
use headwater_env::count;
use headwater_node_peer::ForwardBody;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::sync::Arc;

/// The events of another node.
pub fn events(body: ForwardBody, shared: Arc<Shared>, reader: Option<&AdmittedReader>) -> Body {
    let waiting = Gauge::new(&shared.counters, |c| &c.live_readers);
    let state = (body, Pieces::default(), Box::pin(shared.interruption(reader)), shared, waiting);
    let frames = futures_util::stream::unfold(state, |mut state| async move {
        let (body, pieces, interrupted, shared, _) = &mut state;
        loop {
            let frame = tokio::select! {
                biased;
                _ = interrupted.as_mut(), if !pieces.parted => return None,
                frame = body.frame() => frame?,
            };
            match frame {
                Ok(frame) => {
                    let whole = frame.into_data().map(|bytes| pieces.take(&bytes)).unwrap_or_default();
                    if !whole.is_empty() {
                        return Some((Ok(Frame::data(whole)), state));
                    }
                }
                Err(error) if pieces.parted => return Some((Err(error), state)),
                Err(error) => {
                    tracing::debug!(%error, "forwarded event stream was interrupted");
                    count(&shared.counters.mended);
                    shared.sent_away().await;
                    return None;
                }
            }
        }
    });
    Body::Stream(StreamBody::new(frames).boxed_unsync())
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
                (whole, self.parted) = (end, false);
            }
            (self.event, self.seen) = (end, end);
        }
        // The terminator may be split across frames.
        self.seen = self.seen.max(self.held.len().saturating_sub(1));
        if self.held.len() - whole > MAX_BUFFERED {
            // Keep the last byte, which may start a terminator.
            whole = self.held.len() - 1;
            self.headless |= self.event < whole;
            (self.parted, self.event) = (true, self.event.max(whole));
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
        let (mut relay, mut passed, mut parts) = (Pieces::default(), Vec::new(), 0);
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
