//! `GET {root}/__ds/usage`: the usage and quotas of a prefix. Any node serves it.

use crate::body::Body;
use crate::error::Problem;
use crate::response::json_response;
use crate::shared::Shared;
use headwater_node_admin_api::tenants::{UsageQuery, UsageReport, without_slash};
use headwater_node_auth::{Denial, Grant, Permission, Prefix};
use http::{Response, StatusCode};
use serde_json::json;
use std::time::Duration;

/// What follows the reserved segment.
pub(crate) const PATH: &str = "usage";

/// `grant` is `None` on a node that needs no credentials.
pub(crate) async fn report(
    shared: &Shared,
    grant: Option<&Grant>,
    root: &str,
    query: &str,
    deadline: Duration,
) -> Result<Response<Body>, Problem> {
    let invalid = |detail: String| Problem::new(StatusCode::BAD_REQUEST, "query", detail);
    let query: UsageQuery = query.parse().map_err(invalid)?;
    let prefix: Prefix = query.prefix.as_deref().unwrap_or(root).parse().map_err(invalid)?;
    let prefix = without_slash(prefix.as_str()).to_owned();
    if grant.is_some_and(|grant| !grant.scope().allows(Permission::List, &format!("{prefix}/"))) {
        return Err(Denial::Forbidden(Permission::List).into());
    }
    shared.read_barrier(deadline).await?;
    let view = shared.log.view();
    let build = move || json_response(StatusCode::OK, &json!(UsageReport::new(&view, &prefix, &query)));
    Ok(shared.env.blocking(build).await)
}
