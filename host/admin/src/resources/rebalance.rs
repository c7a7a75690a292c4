//! Starts a rebalance and reports its progress.

use crate::body::Json;
use crate::extract::LocalNode;
use crate::metadata::latest_view;
use crate::openapi::Conflict;
use crate::policy_status::placement_problem;
use crate::{Problem, deadline};
use headwater_node_admin_api::rebalance::{
    PlannedTransfer, RebalancePlan, RebalanceProgress, RebalanceRequest,
};
use headwater_node_control::planner::{Plan, Step};
use headwater_node_control::rebalance::{self, PlanError, Progress};
use headwater_node_policy::Purpose;
use http::StatusCode;

const MAX_LISTED_TRANSFERS: usize = 1_000;

/// Give every node its share of the streams with the fewest transfers
#[utoipa::path(
    post,
    path = "/admin/rebalance",
    operation_id = "rebalance",
    request_body = RebalanceRequest,
    responses(
        (status = 200, body = RebalancePlan, description = "The plan of a dry run."),
        (status = 202, body = RebalancePlan, description = "The plan, which is running in the background."),
        Conflict,
    ),
)]
pub(crate) async fn start(
    LocalNode(state): LocalNode,
    Json(RebalanceRequest { dry_run }): Json<RebalanceRequest>,
) -> Result<(StatusCode, Json<RebalancePlan>), Problem> {
    if let Some(reason) = placement_problem(&state, &*latest_view(&state).await) {
        return Err(Problem::conflict(format!("cannot rebalance: {reason}")));
    }

    let (_guard, has_time) = deadline::start(&state.env);
    let purpose = if dry_run { Purpose::DryRun } else { Purpose::Live };
    let Plan { steps, blocked, .. } =
        rebalance::plan(&state.controller, purpose, has_time).await.map_err(|error| match error {
            PlanError::BrokeOff => Problem::internal(error.to_string()),
            PlanError::TooSlow => Problem::conflict(error.to_string()),
        })?;

    let plan = RebalancePlan {
        planned: steps.len() as u64,
        blocked: blocked.len() as u64,
        moves: steps.iter().take(MAX_LISTED_TRANSFERS).map(describe_transfer).collect(),
        dry_run,
    };
    if dry_run {
        return Ok((StatusCode::OK, Json(plan)));
    }

    crate::quorum::require(&state)?;
    if !rebalance::start(&state.controller, steps) {
        return Err(Problem::conflict(
            "a rebalance is already running on this node: GET /admin/rebalance shows its progress",
        ));
    }
    Ok((StatusCode::ACCEPTED, Json(plan)))
}

pub(crate) fn describe_transfer(Step { transfer, reason, .. }: &Step) -> PlannedTransfer {
    PlannedTransfer {
        stream: transfer.name.to_string(),
        from: transfer.source.0,
        to: transfer.target.0,
        reason: (!reason.is_empty()).then(|| reason.to_string()),
    }
}

/// Get the progress of the last rebalance started on this node
#[utoipa::path(
    get,
    path = "/admin/rebalance",
    operation_id = "rebalanceProgress",
    responses((status = 200, body = RebalanceProgress, description = "The progress.")),
)]
pub(crate) async fn progress(LocalNode(state): LocalNode) -> Json<RebalanceProgress> {
    let Progress { running, planned, done, failed } = state.controller.rebalance.progress();
    Json(RebalanceProgress { running, planned, done, failed })
}
