//! Forwards a request to the stream's owner and streams the response back.
//!
//! The owner serves it or responds 503, and never forwards or redirects it again. `resend.rs` decides whether
//! this node makes another attempt.

mod resend;

pub(crate) use resend::Resends;

use crate::body::Body;
use crate::channel;
use crate::error::Problem;
use crate::exchange::Exchange;
use crate::exchange::upload::KeepAlive;
use crate::request::forwarded::{CLIENT, passed_on, requested_host};
use crate::shared::Shared;
use headwater_node_env::boxed;
use headwater_node_metadata::NodeId;
use headwater_node_protocol::headers::names;
use headwater_node_traces::RequestSpan;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri, header, request};
use std::net::IpAddr;
use std::sync::Arc;

/// The largest body that is kept for another attempt. The official producers send batches of about 1 MiB.
const MAX_KEPT_BODY: usize = 4 << 20;

/// Forwards a request to `node`, in a batch if it is a small append.
pub(crate) async fn forward(
    shared: &Arc<Shared>,
    node: NodeId,
    head: &request::Parts,
    exchange: &mut Exchange,
    request_id: &HeaderValue,
    client: Option<IpAddr>,
    span: Option<&RequestSpan>,
) -> Result<Response<Body>, Problem> {
    if let Some(turn) = exchange.turn.as_deref() {
        boxed(|| turn.wait_for_earlier()).await;
    }

    let keep_alive = (head.method == Method::POST).then_some(KeepAlive { head, client });
    let is_small = head.method == Method::POST
        && !exchange.upload.is_held_back()
        && exchange.body_fits(channel::MAX_BODY);
    let owner = if is_small { shared.log.view().session_of(node) } else { None };
    if let Some(owner) = owner {
        let body = exchange.buffer_body(keep_alive).await?;
        let added = Added::new(shared, head, exchange, request_id, client, span);
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let pending = shared.channels.send(owner, target, added.headers(head), &body);
        if let Some(pending) = pending {
            return Ok(pending.response().await?.map(Body::Full));
        }
    }

    let added = Added::new(shared, head, exchange, request_id, client, span);
    boxed(move || send_alone(shared, node, head, exchange, added, keep_alive)).await
}

/// Forwards a request as an HTTP/2 request of its own.
async fn send_alone(
    shared: &Arc<Shared>,
    node: NodeId,
    head: &request::Parts,
    exchange: &mut Exchange,
    added: Added,
    keep_alive: Option<KeepAlive<'_>>,
) -> Result<Response<Body>, Problem> {
    if !exchange.upload.is_empty() && exchange.body_fits(MAX_KEPT_BODY) {
        exchange.buffer_body(keep_alive).await?;
    }

    let (body, is_delayed) = exchange.forward_body()?;
    let mut request = Request::new(body);
    *request.method_mut() = head.method.clone();
    // The path and query alone, also when the client sent a whole URL.
    let mut uri = http::uri::Parts::default();
    uri.path_and_query = head.uri.path_and_query().cloned();
    *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
    *request.headers_mut() = added.headers(head).map(|(name, value)| (name.clone(), value.clone())).collect();
    if is_delayed {
        // Otherwise the owner would wait for the body before it sends a rejection.
        request.headers_mut().insert(header::EXPECT, HeaderValue::from_static("100-continue"));
    }

    let mut response = shared.peers.forward(node, request).await?.map(Body::Stream);
    *response.version_mut() = http::Version::HTTP_11;
    Ok(response)
}

/// The headers that this node sets. They replace the client's.
struct Added {
    fixed: [(HeaderName, Option<HeaderValue>); 4],
    trace: HeaderMap,
}

impl Added {
    fn new(
        shared: &Shared,
        head: &request::Parts,
        exchange: &Exchange,
        request_id: &HeaderValue,
        client: Option<IpAddr>,
        span: Option<&RequestSpan>,
    ) -> Added {
        let left = exchange.deadline().saturating_sub(shared.env.clock.monotonic());
        let fixed = [
            (header::HOST, requested_host(head)),
            (names::REQUEST_ID, Some(request_id.clone())),
            (CLIENT, client.and_then(|client| HeaderValue::try_from(client.to_string()).ok())),
            (names::TIME_LEFT, Some(u64::try_from(left.as_millis()).unwrap_or(0).into())),
        ];

        let mut trace = HeaderMap::new();
        if let Some(span) = span {
            span.propagate(&mut trace);
        }
        Added { fixed, trace }
    }

    /// All headers to forward.
    fn headers<'a>(
        &'a self,
        head: &'a request::Parts,
    ) -> impl Iterator<Item = (&'a HeaderName, &'a HeaderValue)> {
        let is_added = move |name: &HeaderName| {
            self.fixed.iter().any(|(fixed, _)| fixed == name) || self.trace.contains_key(name)
        };
        let fixed = self.fixed.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        passed_on(head).filter(move |(name, _)| !is_added(name)).chain(fixed).chain(&self.trace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(request: request::Builder) -> request::Parts {
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn hop_by_hop_headers_are_not_forwarded() {
        let request = Request::post("/a")
            .header("connection", "keep-alive, X-Mine")
            .header("x-mine", "1")
            .header("transfer-encoding", "chunked")
            .header("content-type", "text/plain")
            .header("content-length", "3");
        let head = head(request);
        let left: Vec<_> = passed_on(&head).map(|(name, _)| name.as_str()).collect();
        assert_eq!(left, ["content-type", "content-length"]);
    }

    #[test]
    fn requested_host_is_forwarded() {
        for request in
            [Request::get("http://streams.example/a"), Request::get("/a").header("host", "streams.example")]
        {
            assert_eq!(requested_host(&head(request)).unwrap(), "streams.example");
        }
    }

    #[test]
    fn a_client_cannot_set_the_headers_of_the_forwarding_node() {
        let head = head(Request::post("/a").header(CLIENT, "10.0.0.1").header(names::TIME_LEFT, "1"));
        let fixed = [
            (header::HOST, None),
            (names::REQUEST_ID, None),
            (CLIENT, None),
            (names::TIME_LEFT, Some(9.into())),
        ];
        let added = Added { fixed, trace: HeaderMap::new() };
        assert_eq!(Vec::from_iter(added.headers(&head)), [(&names::TIME_LEFT, &HeaderValue::from(9))]);
    }
}
