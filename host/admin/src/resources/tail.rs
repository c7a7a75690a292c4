//! Reads the data of a stream.

use super::streams;
use crate::body::Json;
use crate::extract::LocalNode;
use crate::openapi::NotFound;
use crate::{AdminState, Problem};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use headwater_node_admin_api::tail::{Message, MessagePage, Tail, TailRequest};
use headwater_node_metadata::{NodeId, Ownership, Position, Stream, View};
use headwater_node_peer::{Excerpt, ExcerptRequest, Extent, PageError, PageRequest, RpcError};
use headwater_node_protocol::offset::{self, Lineage};
use headwater_node_protocol::{last_messages, media, time};

/// The most messages in a page.
const MAX_PAGE: u32 = 200;

/// Read the newest data of a stream, or a page of its messages
///
/// Does not wait for appends. To follow the stream, repeat the request with the returned offset.
#[utoipa::path(
    post,
    path = "/admin/tail",
    operation_id = "tail",
    request_body = TailRequest,
    responses((status = 200, body = Tail, description = "The data, which may be empty."), NotFound),
)]
pub(crate) async fn read(
    LocalNode(state): LocalNode,
    Json(request): Json<TailRequest>,
) -> Result<Json<Tail>, Problem> {
    let mut view = state.metadata.view();
    if streams::find(&view, &request.stream).is_err() {
        view = crate::metadata::latest_view(&state).await;
    }
    let stream = streams::find(&view, &request.stream)?;

    let node = match stream.ownership {
        Ownership::Opened(session) => session.node,
        _ => state.node,
    };
    let extent = extent(&request)?;
    if let Some(page) = page_request(&view, stream, &request)? {
        return read_page(&state, node, stream, page, extent).await.map(Json);
    }

    let from = match &request.offset {
        Some(offset) => streams::resolve_offset(&view, stream, offset)?,
        None => stream.start,
    };
    match fetch(&state, node, ExcerptRequest { stream: stream.id, from }).await {
        Excerpt::Data { start, is_aligned, bytes, closed } => {
            let next = Position(start.0 + bytes.len() as u64);
            let data = if media::is_json(&stream.content_type) { lines(&bytes, is_aligned) } else { bytes };
            Ok(Json(Tail {
                content_type: stream.content_type.to_string(),
                data: STANDARD.encode(data),
                skipped: start > from,
                next_offset: offset::encode(&lineage_after_read(&state, stream), next),
                closed,
                page: None,
            }))
        }
        Excerpt::NotFound => Err(problem(stream, PageError::NotFound)),
        Excerpt::Moved(owner) => Err(problem(stream, PageError::Moved(owner))),
        Excerpt::Failed(reason) => Err(problem(stream, PageError::Failed(reason))),
    }
}

/// The stream may have been opened during the read, which can start a lineage.
fn lineage_after_read(state: &AdminState, stream: &Stream) -> Lineage {
    let view = state.metadata.view();
    Lineage::of(&view, view.stream(stream.id).map_or(stream, |current| current))
}

fn problem(stream: &Stream, error: PageError) -> Problem {
    let failed = |reason: &str| format!("cannot read {}: {reason}", stream.name);
    match error {
        PageError::NotFound => Problem::absent(format!("stream {} not found", stream.name)),
        PageError::Moved(_) => Problem::unavailable(failed("it is being transferred; retry")),
        PageError::Invalid(reason) => Problem::bad(failed(&reason)),
        PageError::Failed(reason) => Problem::unavailable(failed(&reason)),
    }
}

fn extent(request: &TailRequest) -> Result<Extent, Problem> {
    match request.whole {
        None | Some(false) => Ok(Extent::Preview),
        Some(true) if request.limit != Some(1) => Err(Problem::bad("`whole` needs a `limit` of 1")),
        Some(true) => Ok(Extent::Whole),
    }
}

/// Returns `None` if the request is for the newest data.
fn page_request(view: &View, stream: &Stream, request: &TailRequest) -> Result<Option<PageRequest>, Problem> {
    let limit = match request.limit {
        None if request.since.is_none() && request.before.is_none() => return Ok(None),
        Some(limit @ 1..=MAX_PAGE) => limit,
        _ => return Err(Problem::bad(format!("a page needs a `limit` from 1 to {MAX_PAGE}"))),
    };
    let position = |text: &Option<String>| {
        text.as_deref().map(|offset| streams::resolve_offset(view, stream, offset)).transpose()
    };
    let not_a_time = || Problem::bad("`since` must be an RFC 3339 time, such as 2030-01-31T12:00:00Z");
    let since_ms =
        request.since.as_deref().map(|text| time::parse(text).ok_or_else(not_a_time)).transpose()?;
    let from = position(&request.offset)?;
    let before = position(&request.before)?;
    Ok(Some(PageRequest { stream: stream.id, from, since_ms, before, limit }))
}

async fn read_page(
    state: &AdminState,
    node: NodeId,
    stream: &Stream,
    request: PageRequest,
    extent: Extent,
) -> Result<Tail, Problem> {
    let ask = async |node| {
        let failed = |error| Err(PageError::Failed(format!("node {node}: {error}")));
        state.peers.page(node, request, extent).await.unwrap_or_else(failed)
    };
    let page = match ask(node).await {
        Err(PageError::Moved(owner)) => ask(owner).await,
        page => page,
    };
    let page = page.map_err(|error| problem(stream, error))?;

    let lineage = lineage_after_read(state, stream);
    let messages = page.messages.iter().map(|message| Message {
        offset: offset::encode(&lineage, message.start),
        size: message.size,
        data: STANDARD.encode(&message.data),
    });
    Ok(Tail {
        content_type: stream.content_type.to_string(),
        data: String::new(),
        skipped: request.from.map_or(page.has_earlier, |from| page.start > from),
        next_offset: offset::encode(&lineage, page.next),
        closed: page.closed,
        page: Some(MessagePage {
            start_offset: offset::encode(&lineage, page.start),
            has_earlier: page.has_earlier,
            has_later: page.has_later,
            messages: messages.collect(),
        }),
    })
}

/// Asks `node`, and then the owner that it names.
async fn fetch(state: &AdminState, node: NodeId, request: ExcerptRequest) -> Excerpt {
    let ask = async |node| match state.peers.excerpt(node, request).await {
        Ok(excerpt) => excerpt,
        Err(RpcError::NotFound) => Excerpt::Failed(format!("node {node} is starting")),
        Err(error) => Excerpt::Failed(format!("node {node}: {error}")),
    };
    match ask(node).await {
        Excerpt::Moved(owner) => ask(owner).await,
        excerpt => excerpt,
    }
}

/// One message per line. JSON has literal line breaks only between tokens.
fn lines(stored: &[u8], is_aligned: bool) -> Vec<u8> {
    let mut text = Vec::with_capacity(stored.len());
    for message in last_messages::split(stored, is_aligned) {
        text.extend(message.iter().map(|&byte| if matches!(byte, b'\n' | b'\r') { b' ' } else { byte }));
        text.push(b'\n');
    }
    text
}
