//! Lists the cluster's problems.

use crate::body::Json;
use crate::diagnosis::survey;
use crate::extract::LocalNode;
use headwater_node_admin_api::diagnosis::ClusterProblem;

/// List the cluster's problems
///
/// Asks all nodes and waits up to 2 s for them. Works without a quorum. The result is reused for 1 s.
#[utoipa::path(
    get,
    path = "/admin/problems",
    operation_id = "problems",
    responses((status = 200, body = Vec<ClusterProblem>, description = "Errors first. Empty if all is well.")),
)]
pub(crate) async fn list(LocalNode(state): LocalNode) -> Json<Vec<ClusterProblem>> {
    Json(survey(&state).await.problems.clone())
}
