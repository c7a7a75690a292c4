//! Retention limits, TTLs and manual trims.

use super::streams;
use crate::audit::Audit;
use crate::body::Json;
use crate::extract::{LocalNode, StreamName};
use crate::metadata::{latest_view, propose, wait_for_archive};
use crate::openapi::{Conflict, NotFound, StreamParam};
use crate::{AdminState, Problem};
use headwater_node_admin_api::retention::{RetentionRequest, TrimRequest, TtlRequest};
use headwater_node_admin_api::streams::Stream;
use headwater_node_admin_api::values::seconds;
use headwater_node_metadata::{self as model, Command, Position, Retention, StreamId};
use headwater_node_protocol::offset::{self, Offset};
use std::time::Duration;

/// How long a trim waits for its range to be committed. Longer than an owner's commit interval.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Set a stream's retention limits
#[utoipa::path(
    post,
    path = "/admin/streams/{stream}/retention",
    operation_id = "retain",
    params(StreamParam),
    request_body = RetentionRequest,
    responses((status = 200, body = Stream, description = "The stream with its new limits."), NotFound),
)]
pub(crate) async fn set(
    LocalNode(state): LocalNode,
    StreamName(name): StreamName,
    Json(request): Json<RetentionRequest>,
) -> Result<Json<Stream>, Problem> {
    let (age, bytes) = request.limits().map_err(Problem::bad)?;
    let stream = streams::find(&*latest_view(&state).await, &name)?.id;
    let retention = Retention { age, bytes };
    propose(&state, Command::SetRetention { stream, retention }).await?;
    streams::current(&state, &name)
}

/// Set a stream's TTL
///
/// It replaces the earlier TTL or expiry time, and counts from now.
#[utoipa::path(
    post,
    path = "/admin/streams/{stream}/ttl",
    operation_id = "setTtl",
    params(StreamParam),
    request_body = TtlRequest,
    responses(
        (status = 200, body = Stream, description = "The stream with its new TTL."),
        NotFound, Conflict,
    ),
)]
pub(crate) async fn set_ttl(
    LocalNode(state): LocalNode,
    StreamName(name): StreamName,
    audit: Audit,
    Json(TtlRequest { ttl }): Json<TtlRequest>,
) -> Result<Json<Stream>, Problem> {
    let seconds = ttl.as_deref().map(seconds).transpose().map_err(Problem::bad)?;
    if seconds == Some(0) {
        return Err(Problem::bad(
            "a TTL must be at least 1s, because 0 would delete the stream. For no TTL, send null, as \
             `headwater retain NAME --ttl none` does",
        ));
    }

    if seconds.is_none() {
        audit.note("none");
    }

    crate::quorum::require(&state)?;
    let stream = streams::find(&*latest_view(&state).await, &name)?.id;
    // By a wrong local clock, the stream could expire immediately.
    let now_ms = state.metadata.lease().latest_ms().ok_or_else(streams::cluster_time_unknown)?;
    propose(&state, Command::SetTtl { stream, seconds, now_ms }).await?;
    streams::current(&state, &name)
}

/// Delete the start of a stream
#[utoipa::path(
    post,
    path = "/admin/streams/{stream}/trim",
    operation_id = "trim",
    params(StreamParam),
    request_body = TrimRequest,
    responses(
        (status = 200, body = Stream, description = "The stream with its new start."),
        NotFound, Conflict,
    ),
)]
pub(crate) async fn trim(
    LocalNode(state): LocalNode,
    StreamName(name): StreamName,
    Json(TrimRequest { before, older_than, keep }): Json<TrimRequest>,
) -> Result<Json<Stream>, Problem> {
    // An outdated view could hide that the stream is open, and so its last appends.
    crate::quorum::require(&state)?;
    let barrier = state.metadata.barrier().await;
    barrier.map_err(|error| Problem::unavailable(format!("cannot trim {name}: {error}")))?;

    let view = state.metadata.view();
    let stream = streams::find(&view, &name)?;
    // The state machine would refuse too, but only after the wait for the owner's commit.
    if let Some(held) = view.hold_of(&stream.name) {
        return Err(Problem::conflict(held.to_string()));
    }

    let start = match (before, older_than, keep) {
        (Some(text), None, None) if offset::parse(&text) == Ok(Offset::Now) => {
            Some(tail(&state, stream).await?)
        }
        (Some(text), None, None) => Some(streams::resolve_offset(&view, stream, &text)?),
        (None, Some(age), None) => {
            start_of_recent(&state, &view, stream, seconds(&age).map_err(Problem::bad)?).await?
        }
        (None, None, Some(bytes)) => start_of_last(&state, stream, bytes).await?,
        _ => return Err(Problem::bad("set exactly one of `before`, `older_than` and `keep`")),
    };
    if let Some(start) = start {
        wait_for_commit(&state, stream.id, start).await?;
        propose(&state, Command::Trim { stream: stream.id, start }).await?;
    } else {
        wait_for_archive(&state).await?;
    }
    streams::current(&state, &name)
}

/// The end of the last acknowledged append.
async fn tail(state: &AdminState, stream: &model::Stream) -> Result<Position, Problem> {
    streams::durable_tail(state, stream).await.ok_or_else(|| {
        Problem::unavailable(format!(
            "cannot trim {}: its owner has not reported the last appends; nothing was trimmed, so retry",
            stream.name
        ))
    })
}

/// The start of the data of the last `age` seconds, or `None` if that trims nothing.
async fn start_of_recent(
    state: &AdminState,
    view: &model::View,
    stream: &model::Stream,
    age: u64,
) -> Result<Option<Position>, Problem> {
    if age == 0 {
        return tail(state, stream).await.map(Some);
    }

    let now_ms = state.metadata.lease().earliest_ms().ok_or_else(streams::cluster_time_unknown)?;
    Ok(view.first_kept(stream, Retention { age: Some(age), bytes: None }, now_ms))
}

/// The start of an append from which a stream has at least `bytes`, or `None` if that trims nothing.
async fn start_of_last(
    state: &AdminState,
    stream: &model::Stream,
    bytes: u64,
) -> Result<Option<Position>, Problem> {
    let first_kept = Position(tail(state, stream).await?.0.saturating_sub(bytes));
    if first_kept <= stream.start {
        return Ok(None);
    }
    wait_for_commit(state, stream.id, first_kept).await?;
    let no_session = || Problem::unavailable("this node is not serving: it has no session");
    let streams = state.streams.load_full().ok_or_else(no_session)?;
    let boundary = streams.boundary(stream.id, first_kept).await;
    let failed = |error| Problem::unavailable(format!("cannot find the first append to keep: {error}"));
    boundary.map(Some).map_err(failed)
}

/// Waits until the local view shows the stream committed up to `position`.
async fn wait_for_commit(state: &AdminState, stream: StreamId, position: Position) -> Result<(), Problem> {
    let mut views = state.metadata.views();
    let committed = async {
        loop {
            views.borrow_and_update();
            // If the stream was deleted, the trim command reports it.
            let done = state.metadata.view().stream(stream).is_none_or(|stream| stream.end >= position);
            if done || views.changed().await.is_err() {
                return;
            }
        }
    };
    let result = state.env.timeout(COMMIT_TIMEOUT, committed).await;
    result.ok_or_else(|| Problem::unavailable("timed out waiting for the owner to commit the data to trim"))
}
