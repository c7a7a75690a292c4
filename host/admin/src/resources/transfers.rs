//! Starts and cancels the transfer of one stream.

use super::streams;
use crate::audit::{Audit, Subject};
use crate::body::Json;
use crate::extract::{LocalNode, Query};
use crate::metadata::{check_outcome, latest_view, propose};
use crate::openapi::{BadRequest, Conflict, NotFound};
use crate::{AdminState, Problem, deadline};
use headwater_node_admin_api::streams::Stream;
use headwater_node_admin_api::transfers::{StreamQuery, TransferRequest};
use headwater_node_metadata::decision::Trigger;
use headwater_node_metadata::{self as model, Command, NodeId, Outcome, Rejection, View};
use http::StatusCode;
use std::sync::Arc;

/// Transfer a stream to another node
#[utoipa::path(
    post,
    path = "/admin/transfer",
    operation_id = "transfer",
    request_body = TransferRequest,
    responses(
        (status = 202, body = Stream, description = "The transfer is recorded. The source node performs it."),
        NotFound, Conflict,
    ),
)]
pub(crate) async fn start(
    LocalNode(state): LocalNode,
    audit: Audit,
    Json(TransferRequest { stream: name, to, force }): Json<TransferRequest>,
) -> Result<(StatusCode, Json<Stream>), Problem> {
    audit.subject(Subject::Stream(name.clone()));

    let (_guard, has_time) = deadline::start(&state.env);
    let mut view = latest_view(&state).await;
    let result = loop {
        let stream = streams::find(&view, &name)?;
        let command = checked_command(&state, &view, stream, NodeId(to), force).await?;
        headwater_node_env::fail_point!(&format!("transfer.found{name}"));
        crate::quorum::require(&state)?;
        let result = state.metadata.propose(command).await;
        // Retry if the stream was opened or the constraints changed concurrently.
        let stale =
            matches!(result, Ok(Outcome::Rejected(Rejection::StreamEpoch { .. } | Rejection::StaleDecision)));
        if !stale || !has_time() {
            break result;
        }
        view = state.metadata.view();
    };
    if let Ok(Outcome::Rejected(rejection @ (Rejection::NoNode(_) | Rejection::NoSlots(_)))) = &result {
        return Err(unusable_target(rejection));
    }
    if let Outcome::Applied(_) = check_outcome(result)? {
        state.controller.movement.count_started();
    }
    Ok((StatusCode::ACCEPTED, streams::current(&state, &name)?))
}

fn unusable_target(rejection: &Rejection) -> Problem {
    Problem::conflict(format!("{rejection}; `headwater nodes` shows the state of each node"))
}

/// Fails if the policy forbids the target, unless `force` is set.
async fn checked_command(
    state: &AdminState,
    view: &Arc<View>,
    stream: &model::Stream,
    target: NodeId,
    force: bool,
) -> Result<Command, Problem> {
    let command = |trigger, reason: &str| view.transfer_command(stream, target, trigger, reason);
    if !view.is_enforced() {
        return Ok(command(Trigger::Manual, ""));
    }
    if view.node(target).is_none() {
        return Err(unusable_target(&Rejection::NoNode(target)));
    }

    let subject = stream.clone();
    match state
        .controller
        .evaluate(view, move |view, placement| view.permits(placement, &subject, target))
        .await
    {
        Ok(Ok(())) => Ok(command(Trigger::Manual, "")),
        Ok(Err(reason)) if force => Ok(command(Trigger::Forced, &reason)),
        Err(_) if force => Ok(command(Trigger::Forced, "")),
        Ok(Err(reason)) => Err(Problem::conflict(format!(
            "the policy forbids node {target} for {}: {reason}; use --force to transfer it anyway",
            stream.name
        ))),
        Err(error) => Err(Problem::unavailable(format!("cannot check the transfer: {error}"))),
    }
}

/// Cancel a pending transfer
///
/// The stream stays on the source node, or has no owner if the source has already released it.
#[utoipa::path(
    delete,
    path = "/admin/transfer",
    operation_id = "cancelTransfer",
    params(StreamQuery),
    responses(
        (status = 200, body = Stream, description = "The stream."),
        BadRequest, NotFound, Conflict,
    ),
)]
pub(crate) async fn cancel(
    LocalNode(state): LocalNode,
    audit: Audit,
    Query(query): Query<StreamQuery>,
) -> Result<Json<Stream>, Problem> {
    audit.subject(Subject::Stream(query.stream.clone()));

    let view = latest_view(&state).await;
    let stream = streams::find(&view, &query.stream)?;
    propose(&state, Command::CancelTransfer { stream: stream.id, epoch: stream.epoch }).await?;
    state.controller.movement.count_cancelled();
    streams::current(&state, &query.stream)
}
