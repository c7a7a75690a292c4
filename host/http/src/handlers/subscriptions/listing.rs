//! `GET {root}/__ds/subscriptions`: lists the subscriptions that belong to a prefix. Any node serves it.

use crate::body::Body;
use crate::error::Problem;
use crate::response::json_response;
use crate::shared::Shared;
use headwater_node_auth::{Denial, Grant, Permission};
use headwater_node_metadata::{Interest, Subscription, View, canonical_name};
use http::{Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use std::time::Duration;

/// What follows the reserved segment.
pub(crate) const PATH: &str = "subscriptions";
const PAGE_SIZE: usize = 100;
const ID_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// `grant` is `None` on a node that needs no credentials.
pub(crate) async fn list(
    shared: &Shared,
    grant: Option<&Grant>,
    root: &str,
    query: &str,
    deadline: Duration,
) -> Result<Response<Body>, Problem> {
    let prefix = canonical_name(root).into_owned();
    if grant.is_some_and(|grant| !grant.scope().allows(Permission::List, &prefix)) {
        return Err(Denial::Forbidden(Permission::List).into());
    }
    let after = parse_query(query)?;

    shared.read_barrier(deadline).await?;
    let view = shared.log.view();
    let response = shared.env.blocking(move || page(&view, &prefix, after)).await;

    let archived = shared.with_deadline(deadline, shared.log.archive_observable()).await?;
    archived.map_err(|error| Problem::store_failed(&error))?;
    Ok(response)
}

/// Returns the id of the previous page's last subscription.
fn parse_query(query: &str) -> Result<Option<u64>, Problem> {
    if query.is_empty() {
        return Ok(None);
    }

    let after = query.strip_prefix("after=").and_then(|id| id.parse().ok());
    after
        .map(Some)
        .ok_or_else(|| Problem::bad("query", "the only parameter is `after`, the previous page's `next`"))
}

fn page(view: &View, prefix: &str, after: Option<u64>) -> Response<Body> {
    let mut all = view
        .subscriptions()
        .filter(|subscription| Some(subscription.id.0) > after && belongs_to(&subscription.interest, prefix))
        .fuse();
    let page = Vec::from_iter(all.by_ref().take(PAGE_SIZE));
    let next = all.next().and(page.last()).map(|last| last.id.0.to_string());

    let paths = Vec::from_iter(page.into_iter().map(|subscription| url_path(subscription)));
    json_response(StatusCode::OK, &json!({ "subscriptions": paths, "next": next }))
}

/// Whether the root is in `prefix`, or else the pattern and all named streams are. Links alone do not count, because
/// a worker for many prefixes may have those of only one at the moment.
fn belongs_to(interest: &Interest, prefix: &str) -> bool {
    let is_path_inside = |path: &str| canonical_name(&format!("{}{path}", interest.root)).starts_with(prefix);
    let has_pattern_inside = || interest.pattern.as_deref().is_some_and(is_path_inside);
    let has_links_inside = || interest.paths.iter().all(|path| is_path_inside(path));
    is_path_inside("") || (has_pattern_inside() && has_links_inside())
}

fn url_path(subscription: &Subscription) -> String {
    let id = utf8_percent_encode(&subscription.name, ID_ESCAPES);
    format!("{}__ds/{PATH}/{id}", subscription.interest.root)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_that_serves_other_prefixes_does_not_belong() {
        for (root, pattern, links, expected) in [
            ("/t/a/", Some("**"), &[][..], true),
            ("/t/%61/b/", None, &[], true),
            ("/", Some("t/a/**"), &[], true),
            ("/t/", Some("a/b/*"), &["a/c"], true),
            ("/t/", Some("a/*"), &["b/c"], false),
            ("/t/", None, &["a/c"], false),
            ("/t/", Some("*/b"), &[], false),
            ("/t/", Some("ab/*"), &[], false),
            ("/t/", Some("a"), &[], false),
            ("/t/ab/", Some("**"), &[], false),
            ("/", Some("**"), &[], false),
        ] {
            let paths = links.iter().map(|&link: &&str| link.into()).collect();
            let interest =
                Interest { root: root.into(), pattern: pattern.map(Into::into), paths, never: None };
            assert_eq!(belongs_to(&interest, "/t/a/"), expected, "{root} {pattern:?} {links:?}");
        }
    }
}
