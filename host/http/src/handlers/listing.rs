//! `GET {root}/__ds/streams`: lists streams by prefix. Any node serves it.

use crate::body::Body;
use crate::error::Problem;
use crate::exchange::Exchange;
use crate::policy::PolicyInput;
use crate::quota::{self, Rates};
use crate::response::json_response;
use headwater_node_auth::{Denial, Grant, Permission};
use headwater_node_metadata::storage::Order;
use headwater_node_metadata::{CloseReason, Stream, View, canonical_name, canonical_prefix};
use headwater_node_protocol::time;
use headwater_node_stream::quota::Named;
use http::{Response, StatusCode};
use serde_json::json;
use std::sync::Arc;

/// What follows the reserved segment.
pub(crate) const PATH: &str = "streams";
const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 1000;
/// The most that an entry takes besides its name and content type.
const ENTRY_OVERHEAD: usize = 128;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Query {
    prefix: Option<String>,
    after: Option<String>,
    limit: Option<usize>,
    order: Option<Order>,
}

impl Query {
    pub(crate) fn parse(text: &str) -> Result<Query, Problem> {
        let invalid = |detail| Problem::new(StatusCode::BAD_REQUEST, "query", detail);
        let mut query = Query::default();
        for (key, value) in url::form_urlencoded::parse(text.as_bytes()) {
            let is_repeated = match &*key {
                "prefix" if value.is_empty() => false,
                "prefix" if value.starts_with('/') => query.prefix.replace(value.into()).is_some(),
                "prefix" => return Err(invalid("`prefix` must start with `/`")),
                "after" => query.after.replace(value.into()).is_some(),
                "limit" => {
                    let limit = value.parse().ok().filter(|limit: &usize| *limit > 0);
                    let limit = limit.ok_or_else(|| invalid("`limit` must be a positive integer"))?;
                    query.limit.replace(limit.min(MAX_LIMIT)).is_some()
                }
                "order" if value == "asc" => query.order.replace(Order::Ascending).is_some(),
                "order" if value == "desc" => query.order.replace(Order::Descending).is_some(),
                "order" => return Err(invalid("`order` must be `asc` or `desc`")),
                _ => {
                    return Err(invalid(
                        "unknown query parameter: expected `prefix`, `after`, `limit` or `order`",
                    ));
                }
            };
            if is_repeated {
                return Err(invalid("a query parameter is given more than once"));
            }
        }
        Ok(query)
    }
}

/// `grant` is `None` on a node that needs no credentials.
pub(crate) async fn list(
    input: PolicyInput<'_>,
    grant: Option<&Grant>,
    root: &str,
    query: Query,
    exchange: &mut Exchange,
) -> Result<Response<Body>, Problem> {
    let shared = input.shared;
    let deadline = exchange.deadline();
    let prefix = canonical_prefix(query.prefix.as_deref().unwrap_or(root));
    let scope = grant.map(Grant::scope);
    if scope.is_some_and(|scope| !scope.allows_all(Permission::List, &prefix)) {
        return Err(Denial::Forbidden(Permission::List).into());
    }

    // A part of a segment may match the names of several tenants.
    let directory = prefix.rsplit_once('/').map_or("", |(directory, _)| directory);
    let to_directory = PolicyInput { path: directory, ..input };
    quota::admit(to_directory, shared.streams.load().as_deref(), exchange, Named::Other, Rates::Apply)?;
    shared.read_barrier(deadline).await?;

    let response = loop {
        let bytes = {
            let view = shared.log.view();
            let page = Page::find(&view, &query, &prefix, grant);
            let bytes = page.size();
            if shared.capacity.try_reserve_response(&mut exchange.response_memory, bytes) {
                break page.response(&view);
            }
            bytes
        };
        exchange.response_memory = shared.capacity.reserve_response(bytes, deadline).await?;
    };

    let archived = shared.with_deadline(deadline, shared.log.archive_observable()).await?;
    archived.map_err(|error| Problem::store_failed(&error))?;
    Ok(response)
}

/// The streams of one response.
struct Page {
    streams: Vec<Arc<Stream>>,
    has_more: bool,
}

impl Page {
    fn find(view: &View, query: &Query, prefix: &str, grant: Option<&Grant>) -> Page {
        let scope = grant.map(Grant::scope);
        // A name from cluster version 14 may begin with the prefix and lead out of it.
        let mut all = view
            .streams_in_order(query.after.as_deref(), prefix, query.order.unwrap_or(Order::Ascending))
            .filter(|stream| {
                scope.is_none_or(|it| it.allows(Permission::List, &canonical_name(&stream.name)))
            })
            .fuse();
        let streams = all.by_ref().take(query.limit.unwrap_or(DEFAULT_LIMIT)).cloned().collect();
        Page { streams, has_more: all.next().is_some() }
    }

    /// The approximate size of the response.
    fn size(&self) -> usize {
        self.streams.iter().map(|stream| ENTRY_OVERHEAD + stream.name.len() + stream.content_type.len()).sum()
    }

    fn response(&self, view: &View) -> Response<Body> {
        let next = self.streams.last().filter(|_| self.has_more).map(|last| &last.name);
        let entries = self.streams.iter().map(|stream| {
            let mut entry = json!({
                "name": stream.name,
                "content_type": stream.content_type,
                "created_at": time::format(stream.created_ms),
                "closed": stream.eof,
                "close_reason": view.close_reason(stream.id).map(CloseReason::as_str),
            });
            if let Some(held) = view.hold_of(&stream.name) {
                entry["hold"] = held.prefix.into();
            }
            entry
        });
        json_response(StatusCode::OK, &json!({ "streams": entries.collect::<Vec<_>>(), "next": next }))
    }
}
