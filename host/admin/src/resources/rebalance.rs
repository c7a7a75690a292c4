//! Starts a rebalance and reports its progress.

use crate::body::{Json, RawBody};
use crate::dry_run::plan_id;
use crate::extract::LocalNode;
use crate::metadata::latest_view;
use crate::openapi::Conflict;
use crate::policy_status::placement_problem;
use crate::{AdminState, Problem, deadline};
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
    Json(RebalanceRequest { dry_run, plan: wanted }): Json<RebalanceRequest>,
) -> Result<(StatusCode, Json<RebalancePlan>), Problem> {
    let view = latest_view(&state).await;
    if let Some(reason) = placement_problem(&state, &view) {
        return Err(Problem::conflict(format!("cannot rebalance: {reason}")));
    }

    let shown = wanted.as_deref().and_then(|id| state.last_dry_run.take(id, &view));
    let plan = match shown {
        Some(plan) => plan,
        None => make_plan(&state, dry_run).await?,
    };
    let id = plan_id(&view, &plan);
    if wanted.is_some_and(|wanted| wanted != id) {
        return Err(Problem::conflict(
            "the plan has changed since that dry run, so nothing was moved: review a new dry run, and try again",
        ));
    }

    let response = RebalancePlan {
        id,
        planned: plan.steps.len() as u64,
        blocked: plan.blocked.len() as u64,
        moves: plan.steps.iter().take(MAX_LISTED_TRANSFERS).map(describe_transfer).collect(),
        dry_run,
    };
    if dry_run {
        state.last_dry_run.keep(&state.env, response.id.clone(), plan);
        return Ok((StatusCode::OK, Json(response)));
    }

    crate::quorum::require(&state)?;
    if !rebalance::start(&state.controller, plan.steps) {
        return Err(Problem::conflict(
            "a rebalance is already running on this node: GET /admin/rebalance shows its progress",
        ));
    }
    Ok((StatusCode::ACCEPTED, Json(response)))
}

async fn make_plan(state: &AdminState, dry_run: bool) -> Result<Plan, Problem> {
    let (_guard, has_time) = deadline::start(&state.env);
    let purpose = if dry_run { Purpose::DryRun } else { Purpose::Live };
    rebalance::plan(&state.controller, purpose, has_time).await.map_err(|error| match error {
        PlanError::BrokeOff => Problem::internal(error.to_string()),
        PlanError::TooSlow => Problem::conflict(error.to_string()),
    })
}

pub(crate) fn is_dry_run(body: &RawBody) -> bool {
    body.json().is_ok_and(|RebalanceRequest { dry_run, .. }| dry_run)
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
