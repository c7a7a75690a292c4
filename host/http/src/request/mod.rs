//! Parses the parts of a request that do not depend on the stream. Pure.

pub(crate) mod forwarded;
pub(crate) mod path;
pub(crate) mod present;
pub(crate) mod spelling;
pub(crate) mod user_agent;

use crate::error::Problem;
use headwater_node_metadata::CloseOptions;
use headwater_node_policy::Operation;
use headwater_node_protocol::headers::{self, Fork, names};
use headwater_node_protocol::history::{self, History};
use headwater_node_protocol::limits::MAX_TARGET;
use headwater_node_protocol::offset::Offset;
use headwater_node_protocol::query::{self, Live, Query};
use headwater_node_protocol::{closing, fields, name};
use http::{Method, Uri, header, request};
use present::Present;

/// Who sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    Client,
    /// Another node forwarded it. It must not be forwarded or redirected again.
    Peer,
}

/// A well-formed stream request.
pub(crate) struct StreamRequest {
    pub operation: Operation,
    pub query: Query,
    /// Boxed, because every request future has room for it.
    pub history: Option<Box<History>>,
    pub fork: Option<Fork>,
    pub closing: CloseOptions,
}

impl StreamRequest {
    /// Whether the client could not tell if the request took effect twice.
    pub(crate) fn is_repeatable(&self, head: &request::Parts, present: Present) -> bool {
        match self.operation {
            Operation::Append => present.producer && head.headers.contains_key(names::PRODUCER_ID),
            // A later `now` would skip appends.
            Operation::Tail => self.query.offset != Offset::Now,
            Operation::Read | Operation::Inspect => true,
            Operation::Create | Operation::Delete => false,
        }
    }
}

/// Parses and validates a stream request.
pub(crate) fn parse_head(head: &request::Parts, present: Present) -> Result<StreamRequest, Problem> {
    if present.expect
        && fields::list(&head.headers, header::EXPECT)
            .any(|expect| !expect.eq_ignore_ascii_case(b"100-continue"))
    {
        return Err(Problem::expectation());
    }
    name::check(head.uri.path())?;

    let query = match head.method {
        Method::GET => query::parse(head.uri.query())?,
        _ => Query { offset: Offset::Start, live: Live::No, cursor: None },
    };
    let operation = operation(&head.method, query.live);
    let operation = operation.ok_or_else(|| Problem::method(&head.method))?;

    // Other parameters stay allowed, because clients add those of a proxy to every request.
    if operation == Operation::Delete && query::selects_range(head.uri.query()) {
        return Err(Problem::bad(
            "query",
            "DELETE removes the whole stream, but the query selects a part of it. To delete only old data, send \
             `POST STREAM/__ds/trim?before=OFFSET`",
        ));
    }

    let has_body = matches!(operation, Operation::Create | Operation::Append);
    if has_body && present.content_encoding && headers::is_encoded(&head.headers) {
        return Err(Problem::encoded());
    }

    let fork = match operation {
        Operation::Create => headers::fork(&head.headers)?,
        _ => None,
    };
    let history = if head.method == Method::GET { parse_history(head, query)? } else { None };
    let closing = match operation {
        Operation::Create => closing::of_create(&head.headers),
        Operation::Append if present.closing => closing::of_append(&head.headers),
        _ => Ok(CloseOptions::default()),
    };
    let closing = closing.map_err(|error| Problem::bad("header", error))?;

    Ok(StreamRequest { operation, query, history, fork, closing })
}

fn parse_history(head: &request::Parts, query: Query) -> Result<Option<Box<History>>, Problem> {
    let history = history::parse(head.uri.query(), query).map_err(|error| Problem::bad("query", error))?;
    // An event source reconnects with its original query.
    let is_resumed =
        || query.live == Live::Sse && matches!(headers::last_event_id(&head.headers), Ok(Some(_)));
    Ok(history.filter(|_| !is_resumed()).map(Box::new))
}

/// Maps a method to the policy's operation.
fn operation(method: &Method, live: Live) -> Option<Operation> {
    match *method {
        Method::PUT => Some(Operation::Create),
        Method::POST => Some(Operation::Append),
        Method::GET if live != Live::No => Some(Operation::Tail),
        Method::GET => Some(Operation::Read),
        Method::HEAD => Some(Operation::Inspect),
        Method::DELETE => Some(Operation::Delete),
        _ => None,
    }
}

/// Checks the combined length of path and query.
pub(crate) fn check_target(head: &request::Parts) -> Result<(), Problem> {
    let target = head.uri.path_and_query().map_or("", |target| target.as_str());
    if target.len() > MAX_TARGET { Err(Problem::target_too_long()) } else { Ok(()) }
}

/// The path and query without signatures, and without tokens that a client put there by mistake.
pub(crate) fn loggable_target(uri: &Uri) -> String {
    let Some(query) = uri.query() else { return uri.path().to_owned() };
    let is_secret = |pair: &str| pair.contains("signature=") || pair.contains("token=");
    let pairs: Vec<_> =
        query.split('&').map(|pair| if is_secret(pair) { "REDACTED" } else { pair }).collect();
    format!("{}?{}", uri.path(), pairs.join("&"))
}

/// Whether the request is an SSE read.
pub(crate) fn wants_events(head: &request::Parts) -> bool {
    head.method == Method::GET && query::parse(head.uri.query()).is_ok_and(|query| query.live == Live::Sse)
}

/// Whether the request is an SSE read by a browser's `EventSource`.
pub(crate) fn is_event_source(head: &request::Parts) -> bool {
    headers::is_event_source(&head.headers) && wants_events(head)
}
