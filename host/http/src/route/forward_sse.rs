//! Passes on the owner's response to an SSE read that this node cannot relay. See `relay.rs` for the usual path.
//!
//! The response has the memory rules of any forwarded read. It can end cleanly only between events, and is cut otherwise.

use super::Router;
use crate::access::completes_events;
use crate::body::{Body, BoxError};
use crate::capacity::Origin;
use crate::counters::Gauge;
use crate::error::Problem;
use crate::shared::Shared;
use bytes::Bytes;
use futures_util::stream::try_unfold;
use headwater_node_env::{BoxFuture, count};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::sync::Arc;

impl Router<'_> {
    /// Reserves the memory of the owner's `events`, and ends them when the read is interrupted.
    pub(super) fn pass_on(&mut self, events: Body) -> Result<Body, Problem> {
        let shared = self.shared;
        let bytes = Origin::Peer.memory_for(u64::MAX);
        // An idle reader cannot be evicted, so these leave half of the share to others, as slow ones do.
        let has_room = shared.capacity.responses.as_ref().is_none_or(|share| share.has_room(bytes, true));
        if !has_room || !shared.try_reserve_response(&mut self.exchange.response_memory, bytes) {
            return Err(shared.refuse_response());
        }

        let forwarder = Forwarder {
            events,
            is_between_events: true,
            interrupted: Box::pin(shared.interruption(self.exchange.reader.as_deref())),
            shared: shared.clone(),
            _waiting: Gauge::new(&shared.counters, |c| &c.live_readers),
        };
        let frames = try_unfold(forwarder, |mut forwarder| async move {
            let frame = forwarder.next().await?;
            Ok::<_, BoxError>(frame.map(|frame| (frame, forwarder)))
        });
        Ok(Body::Stream(StreamBody::new(frames).boxed_unsync()))
    }
}

struct Forwarder {
    events: Body,
    is_between_events: bool,
    interrupted: BoxFuture<'static, &'static str>,
    shared: Arc<Shared>,
    _waiting: Gauge,
}

impl Forwarder {
    async fn next(&mut self) -> Result<Option<Frame<Bytes>>, BoxError> {
        let frame = tokio::select! {
            biased;
            _ = &mut self.interrupted, if self.is_between_events => return Ok(None),
            frame = self.events.frame() => frame.transpose(),
        };

        match &frame {
            Ok(Some(frame)) => {
                self.is_between_events = frame.data_ref().is_some_and(|it| completes_events(it))
            }
            Err(error) if self.is_between_events => {
                tracing::debug!(%error, "forwarded event stream was interrupted");
                count(&self.shared.counters.mended);
                self.shared.sent_away().await;
                return Ok(None);
            }
            _ => {}
        }
        frame
    }
}
