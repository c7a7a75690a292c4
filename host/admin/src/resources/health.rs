//! Liveness and readiness probes.

use crate::Problem;
use crate::body::Json;
use crate::extract::LocalNode;
use crate::readiness::{check_health, check_ready};
use crate::state::RouterState;
use axum::extract::State;
use headwater_node_admin_api::health::{Health, HealthStatus, Readiness, ReadinessStatus};

/// Check that the process is alive
#[utoipa::path(
    get,
    path = "/health",
    operation_id = "health",
    security(),
    responses((status = 200, body = Health, description = "The process is alive.")),
)]
pub(crate) async fn health(State(state): State<RouterState>) -> Result<Json<Health>, Problem> {
    if let Ok(node) = state.node() {
        check_health(&node).map_err(Problem::unavailable)?;
    }
    Ok(Json(Health { status: HealthStatus::Alive }))
}

/// Check that the node is serving and that the next node may be restarted
#[utoipa::path(
    get,
    path = "/ready",
    operation_id = "ready",
    security(),
    responses((status = 200, body = Readiness, description = "The node is ready.")),
)]
pub(crate) async fn ready(
    State(router): State<RouterState>,
    LocalNode(state): LocalNode,
) -> Result<Json<Readiness>, Problem> {
    let session = check_ready(&state, &router.vote_gate).map_err(Problem::unavailable)?;
    Ok(Json(Readiness {
        status: ReadinessStatus::Ready,
        node: session.node.0,
        epoch: session.epoch.0,
        quorum: !crate::diagnosis::is_stale(&state),
    }))
}
