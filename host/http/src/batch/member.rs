//! Runs a request that shares its task with others: an entry of a client's batch, or an append of a channel.

use crate::error::Problem;
use crate::frontend::Frontend;
use crate::request::Sender;
use crate::response;
use crate::upload::Source;
use bytes::Bytes;
use headwater_env::BoxFuture;
use http::{Method, Request, Response};

impl Frontend {
    /// `is_open` says whether any node has the stream open.
    pub(crate) fn respond_in_batch(
        &self,
        sender: Sender,
        request: Request<Source>,
        is_open: bool,
    ) -> BoxFuture<'_, Response<Bytes>> {
        Box::pin(async move {
            let response = if is_open {
                self.shared.env.with_shared_timer(self.clone().respond(sender, request)).await
            } else {
                // It may have to wait for the disk, which would hold up the others.
                let task = tokio::spawn(self.clone().respond(sender, request));
                let failed = || Problem::outcome_unknown("append was interrupted; it may still be stored");
                task.await.unwrap_or_else(|_| failed().into_response(&Method::POST))
            };
            response::collect(response).await
        })
    }
}
