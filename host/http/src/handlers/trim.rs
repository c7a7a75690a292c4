//! `POST {stream}/__ds/trim?before=OFFSET`: deletes the start of a stream.
//!
//! Only the owner can commit recent data, so other nodes forward the request while the stream is open.

use super::stream::{Failure, Handler};
use crate::body::Body;
use crate::error::Problem;
use crate::request::Sender;
use crate::response;
use crate::route::{PolicyInput, Resends, forward};
use crate::shared::Shared;
use crate::target::Target;
use crate::upload::Upload;
use headwater_metadata::version::V15;
use headwater_metadata::{Position, canonical_name, has_dot_segment};
use headwater_node_auth::Permission;
use headwater_node_protocol::headers::names;
use headwater_node_protocol::name;
use headwater_node_protocol::offset::{self, Offset};
use headwater_node_stream::ReadFrom;
use headwater_policy::RequestSource;
use http::{HeaderValue, Method, Response, StatusCode, request};
use std::sync::Arc;
use std::time::Duration;

/// What follows the reserved segment.
pub const PATH: &str = "trim";

pub async fn handle(
    shared: &Arc<Shared>,
    input: PolicyInput<'_>,
    root: &str,
    id: &HeaderValue,
    upload: &mut Upload,
) -> Result<Response<Body>, Problem> {
    let (head, deadline) = (input.head, upload.deadline());
    let name = root.strip_suffix('/').unwrap_or(root);
    let canonical = canonical_name(name);
    if let Some(credential) = &upload.credential {
        credential.grant.require(Permission::Trim, &canonical)?;
    }
    if head.method != Method::POST {
        return Err(Problem::only_method(&Method::POST));
    }
    // `/a/./__ds/trim` would address `/a/` here and `/a` behind a proxy.
    if name.is_empty() || has_dot_segment(name) {
        return Err(Problem::bad("name", "put the stream's name before `/__ds/trim`, without `.` or `..`"));
    }
    name::check(name)?;
    let before = parse_query(head.uri.query().unwrap_or_default())?;
    input.admit_trim(&canonical, deadline).await?;
    let mut resends = Resends::new(true);
    loop {
        let seen = shared.log.view().index();
        let mut outcome = attempt(shared, input, name, before, id, upload).await;
        if !resends.should_resend(shared, input.sender, upload, &mut outcome) {
            return outcome;
        }
        shared.wait_for_view(seen).await;
    }
}

/// Trims the stream here, or forwards the request to its owner.
async fn attempt(
    shared: &Arc<Shared>,
    input: PolicyInput<'_>,
    name: &str,
    before: Offset,
    id: &HeaderValue,
    upload: &mut Upload,
) -> Result<Response<Body>, Problem> {
    let (head, deadline) = (input.head, upload.deadline());
    let result = match trim(shared, head, name, before, deadline).await {
        Ok(response) => Ok(response),
        Err(Failure::Problem(problem)) if problem.is_retryable() => return Err(problem),
        Err(Failure::Problem(problem)) => Err(problem),
        Err(Failure::Moved(owner)) if owner != shared.node && input.sender == Sender::Client => {
            let client = input.client().filter(|_| shared.log.view().version() >= V15);
            return forward(shared, owner, head, upload, id, client, None).await;
        }
        Err(Failure::Moved(_)) => {
            return Err(Problem::no_owner("the stream moved or changed during the trim"));
        }
    };
    let archived = shared.with_deadline(deadline, shared.log.archive_observable()).await?;
    archived.map_err(|error| Problem::store_failed(&error))?;
    result
}

async fn trim(
    shared: &Arc<Shared>,
    head: &request::Parts,
    name: &str,
    before: Offset,
    deadline: Duration,
) -> Result<Response<Body>, Failure> {
    let no_session = || Problem::no_owner("this node is not serving: it has no session");
    let streams = shared.streams.load_full().ok_or_else(no_session)?;
    shared.with_quorum(deadline, shared.read_barrier(deadline)).await??;
    let target = Target::find(&shared.log.view(), name).ok_or_else(Problem::not_found)?;
    let handler = Handler { shared, streams: &streams, head, deadline };
    let start = match handler.begin(before, &target).await? {
        ReadFrom::At(position) => position,
        ReadFrom::Start | ReadFrom::Now => Position(0),
    };
    let trimmed = shared.with_quorum(deadline, streams.trim(target.id, target.lineage.id(), start)).await?;
    let start = trimmed.map_err(|error| handler.failed(error, Some(&target)))?;
    let mut response = response::empty(StatusCode::NO_CONTENT);
    response.headers_mut().insert(names::EARLIEST, offset::header(&target.lineage, start));
    Ok(response)
}

/// An unknown parameter may be meant as a condition, so it is not ignored.
fn parse_query(query: &str) -> Result<Offset, Problem> {
    let mut pairs = url::form_urlencoded::parse(query.as_bytes());
    match (pairs.next(), pairs.next()) {
        (Some((key, value)), None) if key == "before" => match offset::parse(&value) {
            // A retry would delete records that the client has never seen.
            Ok(Offset::Now) | Err(_) => {
                Err(Problem::bad("query", "`before` must be an offset that the stream issued, and not `now`"))
            }
            Ok(offset) => Ok(offset),
        },
        _ => Err(Problem::bad("query", "a trim takes exactly one query parameter: `before=OFFSET`")),
    }
}
