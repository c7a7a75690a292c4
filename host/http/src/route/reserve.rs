//! Reserves the memory for the response to a read. If there is none, the read waits without its data, and is repeated.

use super::Router;
use crate::body::Body;
use crate::capacity::Origin;
use crate::error::Problem;
use crate::observation::Handling;
use crate::response::EVENT_STREAM;
use headwater_node_protocol::offset::Offset;
use headwater_node_protocol::query::Live;
use http::{Method, Response, StatusCode, header};

impl Router<'_> {
    /// Reserves the memory of a response. Returns the bytes that it needs if they are not free.
    pub(super) fn missing_memory(&mut self, outcome: &Result<Response<Body>, Problem>) -> Option<usize> {
        if self.head.method != Method::GET {
            return None;
        }
        let response = outcome.as_ref().ok().filter(|response| response.status() == StatusCode::OK)?;
        // An SSE response has its own reservations. A stream can have the same content type.
        if self.request.query.live == Live::Sse
            && response.headers().get(header::CONTENT_TYPE) == Some(&EVENT_STREAM)
        {
            return None;
        }

        let origin = if matches!(self.observation.handling, Handling::Forwarded) {
            Origin::Peer
        } else {
            Origin::Local
        };
        let bytes = origin.memory_of(response);
        let has_room = self.shared.capacity.try_reserve_response(&mut self.exchange.response_memory, bytes);
        if has_room { None } else { Some(bytes) }
    }

    pub(super) async fn wait_for_memory(&mut self, bytes: usize) -> Result<(), Problem> {
        // Repeating it here would resolve `now` again, and silently skip the data.
        if self.request.query.offset == Offset::Now {
            return Err(self.shared.capacity.refuse_response());
        }
        self.exchange.response_memory =
            self.shared.capacity.reserve_response(bytes, self.exchange.deadline()).await?;
        Ok(())
    }
}
