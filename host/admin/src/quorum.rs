//! Fails changes early while there is no quorum, and names the unreachable voters.

use crate::state::RouterState;
use crate::{AdminState, Problem};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use headwater_node_stream::log::unless_no_quorum;
use http::Method;
use std::pin::pin;
use std::time::Duration;

/// Longer than a read barrier, so that a handler can report a more specific error.
const GRACE: Duration = Duration::from_secs(6);

/// Refuses a change before it is proposed, so that it cannot take effect when the quorum returns.
pub(crate) fn require(state: &AdminState) -> Result<(), Problem> {
    state.metadata.no_quorum().map_or(Ok(()), |error| Err(Problem::unavailable(error.to_string())))
}

/// Middleware that ends a change that is still waiting when the quorum is found to be lost.
pub(crate) async fn limit_wait(
    State(state): State<RouterState>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let path = request.uri().path();
    let works_without_quorum = request.method() == Method::GET
        || matches!(path, "/admin/state" | "/admin/rebalance" | "/admin/tail")
        || path.ends_with("/simulate")
        || path.ends_with("/preview");
    if works_without_quorum {
        return Ok(next.run(request).await);
    }
    let node = state.node()?;
    let response = unless_no_quorum(&node.metadata, &state.env, GRACE, pin!(next.run(request))).await;
    response.map_err(|error| Problem::unavailable(format!("{error}; the change may still take effect")))
}
