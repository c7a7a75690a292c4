//! Sends a [`Query`] to another node.
//!
//! The query and its result are JSON in one header, and the response body is the stored bytes. Clients cannot send
//! one, because their requests are forwarded only with the protocol's methods.

use super::query::{Extent, Query, ReadError, ReadResult};
use super::source::Source;
use super::{Audiences, MAX_PIECE, push};
use crate::body::{Body, BoxError};
use crate::capacity::{Abort, Origin, Reservation};
use crate::counters::Gauge;
use crate::error::RETRY_AFTER;
use crate::shared::Shared;
use bytes::Bytes;
use futures_util::stream::once;
use futures_util::{StreamExt, TryStreamExt};
use headwater_node_env::count;
use headwater_node_metadata::NodeId;
use headwater_node_peer::ForwardBody;
use headwater_node_protocol::limits::REQUEST_TIMEOUT;
use headwater_node_stream::{self as stream, StreamError};
use headwater_node_transport::full;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

/// The HTTP method of a query.
pub(crate) const METHOD: &str = "HEADWATER-FOLLOW";
const MESSAGE: HeaderName = HeaderName::from_static("headwater-follow");

/// Runs a query on `node`.
pub(super) async fn send(source: &Source, node: NodeId, query: Query) -> ReadResult {
    count(&source.audiences.counters.upstream_reads);
    let mut request = Request::new(full(Bytes::new()));
    *request.method_mut() = Method::from_bytes(METHOD.as_bytes()).expect("letters and a dash are a method");
    encode(request.headers_mut(), &query);
    let response = source.shared.peers.forward(node, request).await;
    let response =
        response.map_err(|error| ReadError::Unavailable(crate::error::hide_peer_error(&error).to_owned()))?;
    let Some(result) = decode::<Result<Extent, ReadError>>(response.headers()) else {
        return Err(ReadError::Unavailable(format!("stream owner responded {}", response.status())));
    };
    let interrupted = |_| StreamError::Unavailable {
        reason: "the connection to the stream's owner was interrupted",
        retry_after: RETRY_AFTER,
    };
    Ok((result?, response.into_body().into_data_stream().map_err(interrupted).boxed()))
}

/// Responds to the query of another node.
pub(crate) async fn serve(
    shared: &Arc<Shared>,
    audiences: &Audiences,
    headers: HeaderMap,
) -> Response<ForwardBody> {
    count(&audiences.counters.peer_reads);
    let query = decode(&headers);
    drop(headers);
    let (result, body) = match run(shared, query).await {
        Ok((extent, body)) => (Ok(extent), body),
        Err(error) => (Err(error), full(Bytes::new())),
    };
    let mut response = Response::new(body);
    encode(response.headers_mut(), &result);
    response
}

async fn run(shared: &Arc<Shared>, query: Option<Query>) -> Result<(Extent, ForwardBody), ReadError> {
    let query = query.ok_or(ReadError::Declined)?;
    // While authentication is being turned on, only some nodes check tokens.
    let lacks_token = shared.auth.is_some() && !query.is_authorized;
    if lacks_token || (query.is_new && !shared.capacity.admits_relay()) {
        return Err(ReadError::Declined);
    }
    let _waiting = (!query.wait.is_zero()).then(|| Gauge::new(&shared.counters, |c| &c.live_readers));
    let mut stop = shared.stop.subscribe();
    let mut reservation = None;
    let (extent, body) = tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => Err(ReadError::unavailable("the stream's owner is stopping")),
        read = read_within_memory(shared, query, &mut reservation) => read,
    }?;

    let mut body = if extent.len() > MAX_PIECE as u64 {
        let frames = body.map_ok(Frame::data).map_err(BoxError::from);
        Body::Stream(StreamBody::new(frames).boxed_unsync())
    } else {
        let pieces: Vec<Bytes> = body.try_collect().await.map_err(|error| ReadError::of(error, shared))?;
        let bytes = Bytes::from(pieces.concat());
        match push::frames(shared, query, extent) {
            Some(frames) => {
                let frames = once(ready(bytes)).chain(frames).map(|bytes| Ok(Frame::data(bytes)));
                Body::Stream(StreamBody::new(frames).boxed_unsync())
            }
            // One frame also ends the response, so the receiver never has to reset it.
            None => Body::Full(bytes),
        }
    };
    if let Some(reservation) = reservation {
        // One piece fits the receiver's window, so a slow client cannot stall it.
        let abort = Abort::of_this_peer_response().filter(|_| extent.len() > MAX_PIECE as u64);
        shared.capacity.hold_response(&mut body, reservation, abort);
    }
    Ok((extent, body.boxed_unsync()))
}

/// Runs a query and reserves the memory of its result. If there is none, it waits without the result and reads again.
async fn read_within_memory(
    shared: &Shared,
    mut query: Query,
    reservation: &mut Option<Reservation>,
) -> Result<(Extent, stream::Body), ReadError> {
    let mut deadline = None;
    loop {
        let bytes = {
            let (extent, body) = query.run(shared).await?;
            let bytes = Origin::Local.memory_for(extent.len());
            if shared.capacity.try_reserve_response(reservation, bytes) {
                return Ok((extent, body));
            }
            bytes
        };

        let deadline = *deadline.get_or_insert_with(|| shared.env.clock.monotonic() + REQUEST_TIMEOUT);
        let reserved = Box::pin(shared.capacity.reserve_response(bytes, deadline)).await;
        *reservation = reserved.map_err(|_| ReadError::unavailable("the stream's owner is low on memory"))?;
        query.wait = Duration::ZERO;
    }
}

fn encode(headers: &mut HeaderMap, message: &impl Serialize) {
    let json = serde_json::to_vec(message).expect("plain data always encodes");
    // Fails only for a control character in an error's text. The receiver retries either way.
    if let Ok(mut value) = HeaderValue::from_bytes(&json) {
        // Keeps it out of the compression table: no two are the same.
        value.set_sensitive(true);
        headers.insert(MESSAGE, value);
    }
}

fn decode<T: DeserializeOwned>(headers: &HeaderMap) -> Option<T> {
    serde_json::from_slice(headers.get(MESSAGE)?.as_bytes()).ok()
}
