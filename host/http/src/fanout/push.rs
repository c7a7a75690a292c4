//! Continues the response to a query with the appends that follow it, so that each needs no request.
//!
//! The body has the bytes of the query's result, and then a frame for each small append. Anything unusual ends it, and
//! the next query continues from there.

use super::feed::KEEPALIVE_INTERVAL;
use super::query::{Extent, Query};
use crate::counters::Gauge;
use crate::shared::Shared;
use bytes::{Buf, BufMut, Bytes};
use futures_util::{Stream, StreamExt, stream};
use headwater_node_metadata::{Position, StreamId};
use headwater_node_stream::{Attachment, Body, NewBytes};
use std::sync::Arc;
use std::time::Duration;

/// The largest append that is pushed. A frame then needs no reservation of memory.
pub(super) const MAX_PUSH: u64 = 4 << 10;
/// Bounds what the owner queues for a node that has stopped reading.
const MAX_PUSHED: usize = 64 << 10;
/// The length of the append, the first retained position, and the expiry or 0. All are big-endian.
const HEADER_BYTES: usize = 4 + 8 + 8;

/// The owner's side of one response.
struct Sender {
    shared: Arc<Shared>,
    attachment: Attachment,
    stream: StreamId,
    offsets: StreamId,
    position: Position,
    sent: usize,
    /// Monotonic. The next query renews the stream's TTL.
    end: Duration,
    _waiting: Gauge,
}

/// The frames that follow the result of `query`, if it has asked for them and more small appends are likely.
pub(super) fn frames(
    shared: &Arc<Shared>,
    query: Query,
    result: Extent,
) -> Option<impl Stream<Item = Bytes> + use<>> {
    if !query.wants_pushes || !result.is_small_append() {
        return None;
    }

    let sender = Sender {
        attachment: shared.streams.load().as_deref()?.attach(query.stream)?,
        shared: shared.clone(),
        stream: query.stream,
        offsets: query.offsets,
        position: result.next,
        sent: 0,
        end: shared.env.clock.monotonic() + KEEPALIVE_INTERVAL,
        _waiting: Gauge::new(&shared.counters, |c| &c.live_readers),
    };
    let frames = stream::unfold(sender, |mut sender| async move { Some((sender.next().await?, sender)) });

    let mut stop = shared.stop.subscribe();
    Some(frames.take_until(async move { _ = stop.wait_for(|stop| *stop).await }))
}

impl Sender {
    async fn next(&mut self) -> Option<Bytes> {
        if self.sent >= MAX_PUSHED {
            return None;
        }
        let append = self.attachment.next(self.position, MAX_PUSH, self.end).await?;
        if append.offsets != self.offsets || self.shared.is_ahead_of_archive(Some(self.stream), false) {
            return None;
        }

        let frame = encode(&append);
        self.position.0 += append.bytes.len() as u64;
        self.sent += frame.len();
        Some(frame)
    }
}

fn encode(append: &NewBytes) -> Bytes {
    let mut frame = Vec::with_capacity(HEADER_BYTES + append.bytes.len());
    frame.put_u32(append.bytes.len() as u32);
    frame.put_u64(append.earliest.0);
    frame.put_u64(append.expires_ms.unwrap_or(0));
    frame.put_slice(&append.bytes);
    frame.into()
}

/// Takes a result and its frames from a body. Each method returns `None` if the body ends or fails first.
pub(super) struct Receiver {
    body: Body,
    unread: Bytes,
}

impl Receiver {
    pub(super) fn new(body: Body) -> Receiver {
        Receiver { body, unread: Bytes::new() }
    }

    /// The next bytes. They are copied, so that they do not keep a receive buffer or a large record alive.
    pub(super) async fn bytes(&mut self, length: usize) -> Option<Bytes> {
        let mut bytes = vec![0; length];
        self.fill(&mut bytes).await?;
        Some(bytes.into())
    }

    /// The append in the next frame, which begins at `start`.
    pub(super) async fn append(&mut self, start: Position) -> Option<(Extent, Bytes)> {
        let mut header = [0; HEADER_BYTES];
        self.fill(&mut header).await?;

        let mut header = &header[..];
        let length = u64::from(header.get_u32());
        let earliest = Position(header.get_u64());
        let expires_ms = Some(header.get_u64()).filter(|time| *time > 0);
        if !(1..=MAX_PUSH).contains(&length) {
            return None;
        }

        let next = Position(start.0 + length);
        let extent =
            Extent { earliest, start, next, up_to_date: true, eof: false, expires_ms, close_reason: None };
        Some((extent, self.bytes(length as usize).await?))
    }

    async fn fill(&mut self, mut buffer: &mut [u8]) -> Option<()> {
        while !buffer.is_empty() {
            if self.unread.is_empty() {
                self.unread = self.body.next().await?.ok()?;
            }
            let length = buffer.len().min(self.unread.len());
            buffer.put_slice(&self.unread.split_to(length));
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn receiver(bytes: &[u8], piece: usize) -> Receiver {
        let pieces = Vec::from_iter(bytes.chunks(piece).map(|piece| Ok(Bytes::copy_from_slice(piece))));
        Receiver::new(stream::iter(pieces).boxed())
    }

    #[test]
    fn frames_are_pinned_and_survive_any_split() {
        let append = NewBytes {
            bytes: "abc".into(),
            earliest: Position(1),
            offsets: StreamId(1),
            expires_ms: Some(2),
        };
        let frame = encode(&append);
        assert_eq!(frame, &b"\0\0\0\x03\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02abc"[..]);

        let body = [b"first", &frame[..], &frame[..frame.len() - 1]].concat();
        for piece in 1..=body.len() {
            let mut receiver = receiver(&body, piece);
            assert_eq!(receiver.bytes(5).now_or_never().unwrap().unwrap(), "first");

            let (extent, bytes) = receiver.append(Position(5)).now_or_never().unwrap().unwrap();
            assert_eq!(
                (extent.earliest, extent.next, extent.expires_ms),
                (Position(1), Position(8), Some(2))
            );
            assert_eq!(bytes, "abc");
            assert_eq!(receiver.append(Position(8)).now_or_never(), Some(None), "the frame is cut");
        }
    }

    #[test]
    fn a_frame_of_an_impossible_length_ends_the_pushes() {
        for byte in [0, 0xff] {
            assert_eq!(receiver(&[byte; 64], 64).append(Position(0)).now_or_never(), Some(None));
        }
    }
}
