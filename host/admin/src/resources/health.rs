//! Liveness and readiness probes.

use crate::Problem;
use crate::body::Json;
use crate::extract::LocalNode;
use crate::state::RouterState;
use axum::extract::State;
use headwater_node_api::Phase;
use headwater_node_api::health::{Health, HealthStatus, Readiness, ReadinessStatus};
use headwater_raft::Behind;
use headwater_raft::internal::{Obstacle, is_cut_off, obstacle};

/// Check that the process is alive
#[utoipa::path(
    get,
    path = "/health",
    operation_id = "health",
    security(),
    responses((status = 200, body = Health, description = "The process is alive.")),
)]
pub async fn health(State(state): State<RouterState>) -> Result<Json<Health>, Problem> {
    match state.node().ok().and_then(|node| node.metadata.status().fatal) {
        None => Ok(Json(Health { status: HealthStatus::Alive })),
        Some(error) => Err(Problem::unavailable(format!("the metadata log has stopped: {error}"))),
    }
}

/// Check that the node is serving and that the next node may be restarted
#[utoipa::path(
    get,
    path = "/ready",
    operation_id = "ready",
    security(),
    responses((status = 200, body = Readiness, description = "The node is ready.")),
)]
pub async fn ready(
    State(router): State<RouterState>,
    LocalNode(state): LocalNode,
) -> Result<Json<Readiness>, Problem> {
    let phase = state.phase.borrow().clone();
    let status = state.metadata.status();
    let has_vote =
        || router.vote_gate.lock().is_open(state.metadata.pending_vote(), state.env.clock.monotonic());
    match (phase, status.behind) {
        (Phase::Serving(_), _) if is_cut_off(&state.metadata) => Err(Problem::unavailable(
            "the node is cut off from part of the cluster: use another node, and run `headwater doctor`",
        )),
        (Phase::Serving(_), _) if !has_vote() => Err(Problem::unavailable(
            "the node is serving, but does not vote yet: stopping another node now could lose the quorum",
        )),
        // Ready even without a quorum: open streams keep working, and no other node could do better.
        (Phase::Serving(session), _) => Ok(Json(Readiness {
            status: ReadinessStatus::Ready,
            node: session.node.0,
            epoch: session.epoch.0,
            quorum: !crate::diagnosis::is_stale(&state),
        })),
        (Phase::Registering, Some(behind)) if state.metadata.is_stuck() => {
            Err(Problem::unavailable(format!("{behind}; {}", Behind::LAST_RESORT)))
        }
        (Phase::Registering, Some(behind)) => Err(Problem::unavailable(behind.to_string())),
        (phase, _) => Err(Problem::unavailable(match obstacle(&state.metadata) {
            Some(obstacle) => format!("the node cannot register yet: {obstacle}; {}", Obstacle::REMEDY),
            None => phase.to_string(),
        })),
    }
}
