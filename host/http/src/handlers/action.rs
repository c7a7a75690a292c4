//! `POST {stream}/__ds/trim?before=OFFSET` deletes the start of a stream, and `POST {stream}/__ds/renew` restarts its
//! close timer.
//!
//! Both need the owner of an open stream, so other nodes forward them.

use super::stream::{Failure, Handler};
use crate::body::Body;
use crate::error::Problem;
use crate::etag;
use crate::exchange::Exchange;
use crate::forward::{Resends, forward};
use crate::policy::PolicyInput;
use crate::quota::{self, Rates};
use crate::request::Sender;
use crate::request::path::TRIM;
use crate::response;
use crate::shared::Shared;
use crate::target::Target;
use headwater_node_auth::Permission;
use headwater_node_metadata::{Position, canonical_name, has_dot_segment};
use headwater_node_policy::{Operation, RequestSource};
use headwater_node_protocol::headers::names;
use headwater_node_protocol::name;
use headwater_node_protocol::offset::{self, Offset};
use headwater_node_stream::ReadFrom;
use headwater_node_stream::quota::Named;
use http::{HeaderValue, Method, Response, StatusCode, request};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Trim { before: Offset },
    Renew,
}

/// `path` is [`TRIM`] or `renew`.
pub(crate) async fn handle(
    shared: &Arc<Shared>,
    input: PolicyInput<'_>,
    root: &str,
    path: &str,
    id: &HeaderValue,
    exchange: &mut Exchange,
) -> Result<Response<Body>, Problem> {
    let head = input.head;
    let deadline = exchange.deadline();
    let name = root.strip_suffix('/').unwrap_or(root);
    let canonical = canonical_name(name);

    match &exchange.grant {
        Some(grant) if path == TRIM => grant.require(Permission::Trim, &canonical)?,
        Some(grant) => grant.require_appending(&canonical)?,
        None => {}
    }

    if head.method != Method::POST {
        return Err(Problem::only_method(&Method::POST));
    }
    // `/a/./__ds/trim` would address `/a/` here and `/a` behind a proxy.
    if name.is_empty() || has_dot_segment(name) {
        return Err(Problem::bad(
            "name",
            format!("put the stream's name before `/__ds/{path}`, without `.` or `..`"),
        ));
    }
    name::check(name)?;

    let action = if path == TRIM {
        let before = parse_query(head.uri.query().unwrap_or_default())?;
        // A trim destroys data.
        input.admit_as(Operation::Delete, &canonical, deadline).await?;
        Action::Trim { before }
    } else {
        if !exchange.upload.is_empty() && !exchange.read_body().await?.is_empty() {
            return Err(Problem::bad("invalid-body", "a renewal stores nothing: send it without a body"));
        }
        input.admit_as(Operation::Append, &canonical, deadline).await?;
        Action::Renew
    };

    let named =
        shared.log.view().stream_by_name(name).map_or(Named::Other, |stream| Named::Stream(stream.id));
    let rates = if action == Action::Renew { Rates::Exempt } else { Rates::Apply };
    let to_stream = PolicyInput { path: &canonical, ..input };
    quota::admit(to_stream, shared.streams.load().as_deref(), exchange, named, rates)?;

    let mut resends = Resends::new(true);
    loop {
        let seen = shared.log.view().index();
        let mut outcome = attempt(shared, input, name, action, id, exchange).await;
        if !resends.should_resend(shared, input.sender, exchange, &mut outcome) {
            return outcome;
        }
        shared.wait_for_view(seen).await;
    }
}

/// Performs the action here, or forwards the request to the stream's owner.
async fn attempt(
    shared: &Arc<Shared>,
    input: PolicyInput<'_>,
    name: &str,
    action: Action,
    id: &HeaderValue,
    exchange: &mut Exchange,
) -> Result<Response<Body>, Problem> {
    let head = input.head;
    let deadline = exchange.deadline();

    let result = match perform(shared, head, name, action, deadline).await {
        // The stream is open, which has waited for the archive.
        Ok(response) if action == Action::Renew => return Ok(response),
        Ok(response) => Ok(response),
        Err(Failure::Problem(problem)) if problem.is_retryable() => return Err(problem),
        Err(Failure::Problem(problem)) => Err(problem),
        Err(Failure::Moved(owner)) if owner != shared.node && input.sender == Sender::Client => {
            return forward(shared, owner, head, exchange, id, input.client(), None).await;
        }
        Err(Failure::Moved(_)) => {
            return Err(Problem::no_owner("the stream moved or changed during the request"));
        }
    };

    let archived = shared.with_deadline(deadline, shared.log.archive_observable()).await?;
    archived.map_err(|error| Problem::store_failed(&error))?;
    result
}

async fn perform(
    shared: &Arc<Shared>,
    head: &request::Parts,
    name: &str,
    action: Action,
    deadline: Duration,
) -> Result<Response<Body>, Failure> {
    let no_session = || Problem::no_owner("this node is not serving: it has no session");
    let streams = shared.streams.load_full().ok_or_else(no_session)?;

    // Like an append, the renewal of an open stream needs no quorum.
    if action != Action::Renew || !shared.log.view().is_open_name(name) {
        shared.with_quorum(deadline, shared.read_barrier(deadline)).await??;
    }
    let target = Target::find(&shared.log.view(), name).ok_or_else(Problem::not_found)?;
    let handler = Handler { shared, streams: &streams, head, deadline };

    handler.check_stream_tag(&target).await?;
    if etag::requires_tail(&head.headers) {
        let info = handler.step(&target, deadline, streams.look(target.id)).await?;
        handler.check_if_match(&target, info.map_err(|error| handler.failed(error, Some(&target)))?.tail)?;
    }

    let mut response = response::empty(StatusCode::NO_CONTENT);
    match action {
        Action::Trim { before } => {
            let start = handler.trim(&target, before).await?;
            response.headers_mut().insert(names::EARLIEST, offset::header(&target.lineage, start));
        }
        Action::Renew => {
            let renewed = handler.step(&target, deadline, streams.renew(target.id)).await?;
            renewed.map_err(|error| handler.failed(error, Some(&target)))?;
        }
    }
    Ok(response)
}

impl Handler<'_> {
    /// Returns the first retained position.
    async fn trim(&self, target: &Target, before: Offset) -> Result<Position, Failure> {
        let start = match self.begin(before, target).await? {
            ReadFrom::At(position) => position,
            ReadFrom::Start | ReadFrom::Now => Position(0),
        };
        let trim = self.streams.trim(target.id, target.lineage.id(), start);
        let trimmed = self.shared.with_quorum(self.deadline, trim).await?;
        trimmed.map_err(|error| self.failed(error, Some(target)))
    }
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
