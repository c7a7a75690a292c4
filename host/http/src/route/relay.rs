//! Serves a live read of another node's stream here, so that all its readers share their reads of the owner.
//!
//! Some requests need the owner's judgement. A long-poll is then forwarded. Events never are: the owner only accepts or
//! refuses the request.

use super::Router;
use crate::body::Body;
use crate::conn::chunked;
use crate::counters::Gauge;
use crate::error::Problem;
use crate::fanout::Reader;
use crate::handlers::stream::{Failure, Handler};
use crate::response;
use crate::target::Target;
use headwater_node_metadata::{NodeId, StreamId};
use headwater_node_protocol::headers::{self, names};
use headwater_node_protocol::offset::{self, Offset};
use http::{Response, StatusCode};

type Outcome = Result<Response<Body>, Problem>;

impl Router<'_> {
    pub(super) async fn relay_long_poll(&mut self, stream: Option<StreamId>, owner: NodeId) -> Outcome {
        // Its history is one response, and the client's next request has an offset.
        if self.request.history.is_none()
            && let Some(outcome) = self.try_relay(owner, self.request.query.offset, false).await
        {
            return outcome;
        }

        self.count_sent(stream, owner, 0);
        let _waiting = Gauge::new(&self.shared.counters, |c| &c.live_readers);
        self.forward(self.head, owner).await
    }

    pub(super) async fn relay_events(&mut self, owner: NodeId) -> Outcome {
        let mut offset = self.request.query.offset;
        if self.request.history.is_none()
            && let Some(outcome) = self.try_relay(owner, offset, false).await
        {
            return outcome;
        }

        // In a block, so that any events of the owner end before the relay begins.
        {
            let response = self.ask_for_start(owner).await?;
            if let Some(start) = start_of(&response) {
                offset = start;
            } else if !has_events(&response) {
                return Ok(response);
            }
        }

        // If this view is behind, or a trim or a move has come between, the request is routed again.
        let outcome = self.try_relay(owner, offset, true).await;
        outcome.unwrap_or_else(|| Err(Problem::no_owner("the stream moved or changed during the request")))
    }

    /// Returns `None` if the owner must see the request. `is_accepted` says that it has just done so.
    async fn try_relay(&mut self, owner: NodeId, offset: Offset, is_accepted: bool) -> Option<Outcome> {
        let shared = self.shared;
        let head = self.head;
        let target = Target::find(&shared.log.view(), head.uri.path())?;

        // Only the owner can tell a wrong offset from one that is newer than this view.
        let is_foreign =
            |offset| matches!(offset, Offset::Token(token) if token.position(&target.lineage).is_err());
        let resumed = headers::last_event_id(&head.headers).ok()?;
        if is_foreign(offset) || resumed.is_some_and(is_foreign) {
            return None;
        }

        let streams = shared.streams.load_full()?;
        let handler = Handler { shared, streams: &streams, head, deadline: self.exchange.deadline() };
        let has_history = self.request.history.is_some();
        let mut reader = Reader::new(shared, self.audiences, &target);
        reader.is_accepted = is_accepted;

        let relayed = Some((reader, owner));
        match handler.tail(self.exchange, &self.request, offset, &target, self.audiences, relayed).await {
            Ok(response) => Some(Ok(response)),
            // A trim has overtaken the start, which the owner then resolves again.
            Err(Failure::Problem(problem)) if has_history && problem.status() == StatusCode::GONE => None,
            Err(Failure::Problem(problem)) => Some(Err(problem)),
            Err(Failure::Moved(_)) => None,
        }
    }

    /// Forwards the request with its credential. The owner refuses it, or accepts it by sending the start of its
    /// history, or else by beginning its events.
    async fn ask_for_start(&mut self, owner: NodeId) -> Outcome {
        let mut head = self.head.clone();
        head.headers.insert(names::START_ONLY, response::TRUE);

        let _waiting = Gauge::new(&self.shared.counters, |c| &c.live_readers);
        self.forward(&head, owner).await
    }
}

/// Where the history in a response begins.
fn start_of(response: &Response<Body>) -> Option<Offset> {
    offset::parse(response.headers().get(names::OFFSET)?.to_str().ok()?).ok()
}

/// A 200 with a length only tells the client to reconnect.
fn has_events(response: &Response<Body>) -> bool {
    response.status() == StatusCode::OK && !chunked::has_length(response)
}
