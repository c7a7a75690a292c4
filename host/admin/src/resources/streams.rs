//! Lists and inspects streams, and accepts data loss on damaged ones.

use crate::body::Json;
use crate::extract::{LocalNode, Query, StreamName};
use crate::metadata::{latest_view, propose};
use crate::openapi::{BadRequest, Conflict, NotFound, StreamParam};
use crate::{AdminState, Problem};
use futures_util::future::join;
use headwater_node_admin_api::retention::Retention;
use headwater_node_admin_api::streams::{
    CloseReason, ListStreamsQuery, Order, Ownership, PendingTransfer, Stream, StreamPage,
};
use headwater_node_admin_api::values::show_duration;
use headwater_node_metadata::{self as model, Command, Expiry, NodeId, Position, View};
use headwater_node_protocol::offset::{self, Lineage, Offset};
use headwater_node_protocol::time;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for the owner to report a stream's tail.
const TAIL_TIMEOUT: Duration = Duration::from_secs(2);

/// List streams
#[utoipa::path(
    get,
    path = "/admin/streams",
    operation_id = "streams",
    params(ListStreamsQuery),
    responses((status = 200, body = StreamPage, description = "One page, ordered by name."), BadRequest),
)]
pub(crate) async fn list(
    LocalNode(state): LocalNode,
    Query(query): Query<ListStreamsQuery>,
) -> Json<StreamPage> {
    let view = state.metadata.view();
    let after = query.after.as_deref();
    let prefix = query.prefix.as_deref().unwrap_or_default();
    let page = match query.order {
        None | Some(Order::Asc) => page(&view, view.streams_by_name(after, prefix), query.page_size()),
        Some(Order::Desc) => page(&view, view.streams_by_name_desc(after, prefix), query.page_size()),
    };
    Json(page)
}

fn page<'a>(view: &View, matches: impl Iterator<Item = &'a Arc<model::Stream>>, size: usize) -> StreamPage {
    let mut matches = matches.fuse();
    let streams: Vec<_> = matches.by_ref().take(size).map(|stream| describe(view, stream)).collect();
    let next = matches.next().and(streams.last()).map(|last| last.name.clone());
    StreamPage { streams, next }
}

/// Get a stream
#[utoipa::path(
    get,
    path = "/admin/streams/{stream}",
    operation_id = "stream",
    params(StreamParam),
    responses((status = 200, body = Stream, description = "The stream."), NotFound),
)]
pub(crate) async fn get(
    LocalNode(state): LocalNode,
    StreamName(name): StreamName,
) -> Result<Json<Stream>, Problem> {
    let view = latest_view(&state).await;
    let stream = find(&view, &name)?;
    let mut response = describe(&view, stream);
    let (tail, ()) =
        join(durable_tail(&state, stream), add_uncommitted_close(&state, stream, &mut response)).await;
    response.tail = Some(tail.map(|tail| tail.0));
    if let Some(transfer) = &mut response.transfer {
        transfer.held = Some(state.peers.blocked_transfer(NodeId(transfer.source), stream.id).await.ok());
    }
    Ok(Json(response))
}

/// The tail of an open stream can be ahead of the metadata, and only its owner knows it.
pub(crate) async fn durable_tail(state: &AdminState, stream: &model::Stream) -> Option<Position> {
    let model::Ownership::Opened(session) = stream.ownership else { return Some(stream.end) };
    let request = async {
        if session.node == state.node {
            let streams = state.streams.load_full()?;
            return streams.look(stream.id).await.ok().map(|info| info.tail);
        }
        state.peers.tail(session.node, stream.id).await.ok()
    };
    state.env.timeout(TAIL_TIMEOUT, request).await.flatten()
}

/// Only the owner knows of a closure that is not committed yet. If it does not respond, the metadata decides.
pub(crate) async fn add_uncommitted_close(
    state: &AdminState,
    stream: &model::Stream,
    described: &mut Stream,
) {
    let model::Ownership::Opened(session) = stream.ownership else { return };
    if stream.eof {
        return;
    }

    let Ok(reason) = state.peers.ending(session.node, stream.id).await else { return };
    described.close_reason = reason.map(describe_reason);
    described.eof = true;
    described.closed = true;
}

fn describe_reason(reason: model::CloseReason) -> CloseReason {
    match reason {
        model::CloseReason::Stopped => CloseReason::Stopped,
        model::CloseReason::Failed => CloseReason::Failed,
        model::CloseReason::Abandoned => CloseReason::Abandoned,
        other => CloseReason::Other(other.to_string()),
    }
}

/// Accept the data loss of a damaged stream
#[utoipa::path(
    post,
    path = "/admin/streams/{stream}/accept-loss",
    operation_id = "acceptLoss",
    params(StreamParam),
    responses(
        (status = 200, body = Stream, description = "The stream, which accepts appends again."),
        NotFound, Conflict,
    ),
)]
pub(crate) async fn accept_loss(
    LocalNode(state): LocalNode,
    StreamName(name): StreamName,
) -> Result<Json<Stream>, Problem> {
    let view = latest_view(&state).await;
    let stream = find(&view, &name)?;
    let now_ms = match state.metadata.lease().latest_ms() {
        Some(now_ms) => now_ms,
        // The TTL restarts now, so a wrong local clock could expire the stream immediately.
        None if matches!(stream.expiry, Expiry::Ttl(_)) => return Err(cluster_time_unknown()),
        None => state.env.now_ms(),
    };
    propose(&state, Command::AcceptLoss { stream: stream.id, epoch: stream.epoch, now_ms }).await?;
    current(&state, &name)
}

pub(crate) fn cluster_time_unknown() -> Problem {
    Problem::unavailable("cluster time is not synchronized yet; retry later")
}

/// Looks up a stream. One that was deleted but is retained for its forks counts as missing.
pub(crate) fn find<'a>(view: &'a View, name: &str) -> Result<&'a model::Stream, Problem> {
    match view.stream_by_name(name) {
        Some(stream) if !stream.deleted => Ok(stream),
        _ => Err(Problem::absent(format!("stream {name} not found"))),
    }
}

/// `now` is the committed end, which can be behind the tail.
pub(crate) fn resolve_offset(view: &View, stream: &model::Stream, text: &str) -> Result<Position, Problem> {
    let position = offset::parse(text).and_then(|offset| match offset {
        Offset::Start => Ok(Position(0)),
        Offset::Now => Ok(stream.end),
        Offset::Token(token) => token.position(&Lineage::of(view, stream)),
    });
    position.map_err(|error| Problem::bad(error.to_string()))
}

/// The response to a request that changed a stream.
pub(crate) fn current(state: &AdminState, name: &str) -> Result<Json<Stream>, Problem> {
    let view = state.metadata.view();
    Ok(Json(describe(&view, find(&view, name)?)))
}

pub(crate) fn describe(view: &View, stream: &model::Stream) -> Stream {
    let (ownership, owner, last_owner) = match stream.ownership {
        model::Ownership::Unplaced => (Ownership::Unplaced, None, None),
        model::Ownership::Refused(previous) => (Ownership::Unplaced, None, previous.map(|node| node.0)),
        model::Ownership::Placed(node) => (Ownership::Placed, Some(node.0), None),
        model::Ownership::Opened(session) => (Ownership::Opened, Some(session.node.0), None),
        model::Ownership::Released(node) => (Ownership::Released, None, Some(node.0)),
    };
    let model::Retention { age, bytes } = view.retention(stream.id);
    let (ttl_seconds, expires_at) = match stream.expiry {
        Expiry::Never => (None, None),
        Expiry::Ttl(seconds) => (Some(seconds), None),
        Expiry::At(at_ms) => (None, Some(time::format(at_ms))),
    };

    Stream {
        name: stream.name.to_string(),
        id: stream.id.0,
        content_type: stream.content_type.to_string(),
        ownership,
        owner,
        last_owner,
        epoch: stream.epoch.0,
        start: stream.start.0,
        end: stream.end.0,
        bytes: stream.retained_bytes(),
        tail: None,
        earliest_offset: offset::encode(&Lineage::of(view, stream), stream.start),
        retention: Retention { age: age.map(Duration::from_secs).map(show_duration), bytes },
        ttl_seconds,
        expires_at,
        hold: view.hold_of(&stream.name).map(|held| held.prefix),
        eof: stream.eof,
        closed: stream.eof,
        close_reason: view.close_reason(stream.id).map(describe_reason),
        close_after_seconds: view.close_after(stream.id),
        damaged: stream.damaged,
        transfer: stream.transfer.map(|transfer| PendingTransfer {
            source: transfer.source.0,
            target: transfer.target.0,
            held: None,
        }),
        waits_for: view.waits_for_recovery(stream).map(|session| session.to_string()),
    }
}
