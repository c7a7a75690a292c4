//! Reports and raises the cluster version.

use crate::body::Json;
use crate::extract::LocalNode;
use crate::metadata::latest_view;
use crate::openapi::Conflict;
use crate::{AdminState, Problem};
use headwater_node_admin_api::upgrade::{FinalizeResponse, NodeVersions, UpgradeStatus};
use headwater_node_raft::{FinalizeError, NotArchived};
use std::time::Duration;

/// The first archive write is a snapshot of the whole state, so it may outlast an ordinary wait.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(60);

/// Get the cluster version and the versions that each node supports
#[utoipa::path(
    get,
    path = "/admin/upgrade",
    operation_id = "upgradeStatus",
    responses((status = 200, body = UpgradeStatus, description = "What the running processes report.")),
)]
pub(crate) async fn status(LocalNode(state): LocalNode) -> Json<UpgradeStatus> {
    // Catch up first: the upgrade may have been finalized through another node.
    latest_view(&state).await;
    let status = state.metadata.upgrade_status().await;
    let nodes = status.nodes.into_iter().map(|node| {
        let range = node.supported.as_ref().ok();
        let (min_version, max_version) = range.map(|range| (range.min, range.max)).unzip();
        NodeVersions { id: node.node.0, min_version, max_version, error: node.supported.err() }
    });
    Json(UpgradeStatus {
        cluster_version: status.version,
        latest_version: status.latest,
        nodes: nodes.collect(),
    })
}

/// Switch the cluster to the newest version
///
/// Irreversible and idempotent. Returns 409 while a node is unreachable or does not support that version.
#[utoipa::path(
    post,
    path = "/admin/upgrade/finalize",
    operation_id = "finalizeUpgrade",
    responses(
        (status = 200, body = FinalizeResponse, description = "The switch is applied and archived in the store."),
        Conflict,
    ),
)]
pub(crate) async fn finalize(LocalNode(state): LocalNode) -> Result<Json<FinalizeResponse>, Problem> {
    let cluster_version = state.metadata.finalize_upgrade().await.map_err(|error| match error {
        FinalizeError::Blocked(_) => Problem::conflict(error.to_string()),
        FinalizeError::Unavailable(_) => Problem::unavailable(error.to_string()),
    })?;
    wait_for_archive(&state).await.map_err(|error| {
        Problem::unavailable(format!(
            "the cluster is at version {cluster_version}, but may not be restorable yet: {error}; \
             run `headwater upgrade finalize` again"
        ))
    })?;
    Ok(Json(FinalizeResponse { cluster_version, archived_index: state.metadata.archived() }))
}

async fn wait_for_archive(state: &AdminState) -> Result<(), NotArchived> {
    let index = state.metadata.view().index();
    let deadline = state.env.clock.monotonic() + ARCHIVE_TIMEOUT;
    loop {
        // Fails only by timing out, so no backoff is needed.
        let result = state.metadata.archive(index).await;
        if result.is_ok() || state.env.clock.monotonic() >= deadline {
            return result;
        }
    }
}
