//! Starts and cancels the transfer of one stream.

use super::streams;
use crate::body::Json;
use crate::extract::{LocalNode, Query};
use crate::metadata::{check_outcome, latest_view, propose};
use crate::openapi::{BadRequest, Conflict, NotFound};
use crate::{Problem, deadline};
use headwater_metadata::{Command, NodeId, Outcome, Rejection};
use headwater_node_api::streams::Stream;
use headwater_node_api::transfers::{CancelTransferQuery, TransferRequest};
use http::StatusCode;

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
pub async fn start(
    LocalNode(state): LocalNode,
    Json(TransferRequest { stream: name, to }): Json<TransferRequest>,
) -> Result<(StatusCode, Json<Stream>), Problem> {
    let (_guard, has_time) = deadline::start(&state.env);
    let mut view = latest_view(&state).await;
    let result = loop {
        let stream = streams::find(&view, &name)?;
        let command = Command::Transfer { stream: stream.id, epoch: stream.epoch, target: NodeId(to) };
        headwater_env::fail_point!(&format!("transfer.found{name}"));
        crate::quorum::require(&state)?;
        let result = state.metadata.propose(command).await;
        // The request names no epoch, so retry if the stream was opened concurrently.
        let stale_epoch = matches!(result, Ok(Outcome::Rejected(Rejection::StreamEpoch { .. })));
        if !stale_epoch || !has_time() {
            break result;
        }
        view = state.metadata.view();
    };
    if let Outcome::Applied(_) = check_outcome(result)? {
        state.controller.movement.count_started();
    }
    Ok((StatusCode::ACCEPTED, streams::current(&state, &name)?))
}

/// Cancel a pending transfer
///
/// The stream stays on the source node, or has no owner if the source has already released it.
#[utoipa::path(
    delete,
    path = "/admin/transfer",
    operation_id = "cancelTransfer",
    params(CancelTransferQuery),
    responses((status = 200, body = Stream, description = "The stream."), BadRequest, NotFound, Conflict),
)]
pub async fn cancel(
    LocalNode(state): LocalNode,
    Query(query): Query<CancelTransferQuery>,
) -> Result<Json<Stream>, Problem> {
    let view = latest_view(&state).await;
    let stream = streams::find(&view, &query.stream)?;
    propose(&state, Command::CancelTransfer { stream: stream.id, epoch: stream.epoch }).await?;
    state.controller.movement.count_cancelled();
    streams::current(&state, &query.stream)
}
