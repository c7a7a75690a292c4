//! Runs a request that shares its task with others: an entry of a client's batch, or an append of a channel.

use crate::body::Body;
use crate::capacity::RequestCharge;
use crate::error::Problem;
use crate::exchange::upload::Source;
use crate::frontend::Frontend;
use crate::request::Sender;
use crate::response;
use bytes::Bytes;
use headwater_node_env::boxed;
use http::{Method, Request, Response};

impl Frontend {
    /// `is_open` is the state of the stream, whose name is not always the request's path.
    ///
    /// The request's large future is created in its box, because each wrapper would copy it.
    pub(super) fn respond_in_batch(
        &self,
        sender: Sender,
        request: Request<Source>,
        is_open: bool,
    ) -> impl Future<Output = Response<Bytes>> + Send {
        // A client's batch has reserved the memory of its entries.
        let charge =
            if sender == Sender::Peer { self.shared.capacity.admit_request(&request, None) } else { None };
        let response = if is_open {
            boxed(|| self.shared.env.with_shared_timer(self.clone().respond(sender, request, charge)))
        } else {
            // It may have to wait for the disk, which would hold up the others.
            boxed(|| self.respond_on_new_task(sender, request, charge))
        };
        async move { response::collect(response.await).await }
    }

    async fn respond_on_new_task(
        &self,
        sender: Sender,
        request: Request<Source>,
        charge: Option<Box<RequestCharge>>,
    ) -> Response<Body> {
        let task = tokio::spawn(self.clone().respond(sender, request, charge));
        let failed = || Problem::outcome_unknown("append was interrupted; it may still be stored");
        task.await.unwrap_or_else(|_| failed().into_response(&Method::POST))
    }
}
