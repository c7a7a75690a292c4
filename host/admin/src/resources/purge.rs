//! Erases deleted data ahead of its deadline.

use crate::Problem;
use crate::body::Json;
use crate::extract::LocalNode;
use headwater_node_admin_api::purge::{Purge, PurgeRequest, PurgeStep};

const VERSIONS_REMAIN: &str = "the bucket has or had versioning, so the erased data may remain readable as noncurrent \
    versions; delete those, or wait until a lifecycle rule expires them";

/// Erase deleted, expired and trimmed data from the stores now
///
/// Repeat the request with the response's `index` until `step` is `done`. A node that has not seen that index, for
/// example after a restart, starts again.
#[utoipa::path(
    post,
    path = "/admin/purge",
    operation_id = "purge",
    request_body = PurgeRequest,
    responses((status = 200, body = Purge, description = "The progress.")),
)]
pub(crate) async fn run(
    LocalNode(state): LocalNode,
    Json(request): Json<PurgeRequest>,
) -> Result<Json<Purge>, Problem> {
    crate::quorum::require(&state)?;
    let barrier = state.metadata.barrier().await;
    barrier.map_err(|error| Problem::unavailable(format!("cannot purge: {error}")))?;

    let view = state.metadata.view();
    let index = request.index.unwrap_or(view.index());
    if index > view.index() {
        return Err(Problem::bad(format!(
            "index {index} is beyond the metadata log; omit it to start a purge"
        )));
    }

    let mut purge = state.controller.purge(index);
    if state.stores.all().any(|store| store.condition().keeps_versions) {
        purge.warnings.push(VERSIONS_REMAIN.to_owned());
    }
    if purge.step != PurgeStep::Done {
        // Uploads retry without end, so the purge itself would not report this.
        let condition = state.stores.main.condition();
        purge
            .blockers
            .extend(condition.full.or(condition.failing).map(|it| format!("the store is failing: {it}")));
        if state.streams.load().is_none() {
            purge.blockers.push(format!("node {} is not registered; ask another node", state.node));
        }
    }

    Ok(Json(purge))
}
