//! Serves a live read of another node's stream here, so that all its readers share their reads of the owner.

use super::Router;
use crate::body::Body;
use crate::error::Problem;
use crate::handlers::stream::{Failure, Handler};
use crate::target::Target;
use headwater_metadata::NodeId;
use headwater_metadata::version::V16;
use headwater_node_protocol::headers;
use headwater_node_protocol::offset::Offset;
use http::Response;

impl Router<'_> {
    /// Returns `None` if the request must be forwarded instead.
    pub(super) async fn relay(&mut self, owner: NodeId) -> Option<Result<Response<Body>, Problem>> {
        // The owner finds where the history begins. The client's next request has an offset and is relayed.
        if self.request.history.is_some() {
            return None;
        }

        let shared = self.shared;
        let head = self.head;
        let query = self.request.query;
        let target = {
            let view = shared.log.view();
            Target::find(&view, head.uri.path()).filter(|_| view.version() >= V16)?
        };

        // Only the owner can tell a wrong offset from one that is newer than this view.
        let is_foreign =
            |offset| matches!(offset, Offset::Token(it) if it.position(&target.lineage).is_err());
        let resumed = headers::last_event_id(&head.headers).ok()?;
        if is_foreign(query.offset) || resumed.is_some_and(is_foreign) {
            return None;
        }

        let streams = shared.streams.load_full()?;
        let handler = Handler { shared, streams: &streams, head, deadline: self.exchange.deadline() };
        match handler.tail(self.exchange, query, None, &target, Some(owner)).await {
            Ok(response) => Some(Ok(response)),
            Err(Failure::Problem(problem)) => Some(Err(problem)),
            Err(Failure::Moved(_)) => None,
        }
    }
}
