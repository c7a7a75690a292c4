//! Serves a live read of another node's stream here, so that all its readers share their reads of the owner.

use super::Router;
use crate::body::Body;
use crate::counters::Gauge;
use crate::error::Problem;
use crate::handlers::stream::{Failure, Handler};
use crate::response;
use crate::target::Target;
use headwater_node_metadata::NodeId;
use headwater_node_protocol::headers::{self, names};
use headwater_node_protocol::offset::{self, Offset};
use headwater_node_protocol::query::Live;
use http::{Response, StatusCode};

impl Router<'_> {
    /// Returns `None` if the request must be forwarded instead.
    pub(super) async fn relay(&mut self, owner: NodeId) -> Option<Result<Response<Body>, Problem>> {
        // A long-poll's history is one response, and the client's next request has an offset.
        let mut query = self.request.query;
        if self.request.history.is_some() && query.live != Live::Sse {
            return None;
        }

        let shared = self.shared;
        let head = self.head;
        let target = Target::find(&shared.log.view(), head.uri.path())?;

        if self.request.history.is_some() {
            let response = self.ask_for_start(owner).await;
            let Some(start) = response.as_ref().ok().and_then(start_of) else { return Some(response) };
            query.offset = start;
        }

        // Only the owner can tell a wrong offset from one that is newer than this view.
        let is_foreign =
            |offset| matches!(offset, Offset::Token(it) if it.position(&target.lineage).is_err());
        let resumed = headers::last_event_id(&head.headers).ok()?;
        if is_foreign(query.offset) || resumed.is_some_and(is_foreign) {
            return None;
        }

        let streams = shared.streams.load_full()?;
        let handler = Handler { shared, streams: &streams, head, deadline: self.exchange.deadline() };
        let history = self.request.history.as_deref();
        match handler.tail(self.exchange, query, history, &target, Some(owner)).await {
            Ok(response) => Some(Ok(response)),
            // A trim has overtaken the start, which the owner then resolves again.
            Err(Failure::Problem(problem)) if history.is_some() && problem.status() == StatusCode::GONE => {
                None
            }
            Err(Failure::Problem(problem)) => Some(Err(problem)),
            Err(Failure::Moved(_)) => None,
        }
    }

    /// Forwards the request for the sake of its `Stream-Offset`. The owner needs the credential to meter its scan.
    async fn ask_for_start(&mut self, owner: NodeId) -> Result<Response<Body>, Problem> {
        let mut head = self.head.clone();
        head.headers.insert(names::START_ONLY, response::TRUE);

        let _waiting = Gauge::new(&self.shared.counters, |c| &c.live_readers);
        self.forward(&head, owner).await
    }
}

/// Where the history in a response begins. `None` if the owner has refused the read, or told the client to reconnect.
fn start_of(response: &Response<Body>) -> Option<Offset> {
    offset::parse(response.headers().get(names::OFFSET)?.to_str().ok()?).ok()
}
