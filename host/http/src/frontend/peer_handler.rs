//! Receives what other nodes send to the frontend: client requests, batches of appends, relayed reads and wake events.

use crate::access::WakeEvent;
use crate::channel;
use crate::exchange::upload::Source;
use crate::fanout::upstream;
use crate::frontend::Frontend;
use crate::frontend::respond::starting;
use crate::request::Sender;
use headwater_node_env::{BoxFuture, count};
use headwater_node_peer::ForwardBody;
use headwater_node_subscriptions::WAKE_METHOD;
use headwater_node_transport::{Service, Transport};
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;

/// Responds 503 to forwarded requests, until [`register_frontend`] is called.
pub fn register_starting(transport: &Transport) {
    transport
        .register(Service::Forward, |_, request| Box::pin(std::future::ready(starting(request.method()))));
}

/// Serves forwarded requests with `frontend`.
pub fn register_frontend(transport: &Transport, frontend: Frontend) {
    transport.register(Service::Forward, move |_, request| {
        let frontend = frontend.clone();
        Box::pin(async move { frontend.serve_forward(request).await })
    });
}

impl Frontend {
    /// Handles a request that another node forwarded.
    pub fn serve_forward(&self, request: Request<Incoming>) -> BoxFuture<'_, Response<ForwardBody>> {
        match request.method().as_str() {
            channel::METHOD => Box::pin(async { super::channel::serve(self.clone(), request.into_body()) }),
            upstream::METHOD => {
                Box::pin(upstream::serve(&self.shared, &self.audiences, request.into_parts().0.headers))
            }
            _ => Box::pin(self.respond_to_peer(request)),
        }
    }

    async fn respond_to_peer(&self, mut request: Request<Incoming>) -> Response<ForwardBody> {
        count(&self.shared.counters.relayed_here);
        if request.method() == WAKE_METHOD {
            *request.method_mut() = Method::POST;
            request.extensions_mut().insert(WakeEvent);
        }
        let in_flight = self.forwarded.token();
        let charge = self.shared.capacity.admit_request(&request, None);
        let response = self.clone().respond(Sender::Peer, request.map(Source::Wire), charge).await;
        // The request ends with the body of its response.
        let ends = move |error| {
            let _ = &in_flight;
            error
        };
        response.map(|body| body.map_err(ends).boxed_unsync())
    }

    /// Waits for all forwarded requests to finish.
    pub async fn relayed_end(&self) {
        self.forwarded.close();
        self.forwarded.wait().await;
    }
}
