//! The deadline for erasing deleted data.

use crate::Problem;
use crate::body::Json;
use crate::extract::LocalNode;
use crate::metadata::{latest_view, propose};
use headwater_node_admin_api::erasure::{Erasure, ErasureRequest, deadline};
use headwater_node_metadata::erasure::ErasureCommand;
use headwater_node_metadata::{Command, View};

/// Get the deadline for erasing deleted data
#[utoipa::path(
    get,
    path = "/admin/erasure",
    operation_id = "erasure",
    responses((status = 200, body = Erasure, description = "The deadline and the last erasure.")),
)]
pub(crate) async fn get(LocalNode(state): LocalNode) -> Json<Erasure> {
    describe(&*latest_view(&state).await)
}

/// Set the deadline for erasing deleted data
///
/// It also applies to data that is deleted already.
#[utoipa::path(
    post,
    path = "/admin/erasure",
    operation_id = "setErasure",
    request_body = ErasureRequest,
    responses((status = 200, body = Erasure, description = "The new deadline.")),
)]
pub(crate) async fn set(
    LocalNode(state): LocalNode,
    Json(request): Json<ErasureRequest>,
) -> Result<Json<Erasure>, Problem> {
    let deadline = deadline(&request.deadline).map_err(Problem::bad)?;
    propose(&state, Command::Erasure(ErasureCommand::SetDeadline(deadline))).await?;
    Ok(describe(&state.metadata.view()))
}

fn describe(view: &View) -> Json<Erasure> {
    let mut erasure = Erasure::default();
    erasure.deadline_seconds = view.erasure_deadline().as_secs();
    erasure.erased_before_ms = view.last_erasure().map(|last| last.started_ms);
    Json(erasure)
}
