//! Exports recent placements for `headwater policy simulate` to replay.

use crate::body::Json;
use crate::extract::LocalNode;
use headwater_node_admin_api::placements::{Placement, PlacementHistory};
use headwater_node_policy::PlacementRecord;

/// List the placements that this node has applied
#[utoipa::path(
    get,
    path = "/admin/placements",
    operation_id = "placements",
    responses((status = 200, body = PlacementHistory, description = "The most recent placements.")),
)]
pub(crate) async fn list(LocalNode(state): LocalNode) -> Json<PlacementHistory> {
    let view = state.metadata.view();
    let labels = view.nodes().map(|node| (node.id.0, (*node.labels).clone())).collect();
    let placements = state.policies.placements().into_iter().map(|record| {
        let PlacementRecord { id, stream, content_type, proposer, owner, policy, candidates } = record;
        Placement { id, stream, content_type, proposer, owner, policy, candidates }
    });
    Json(PlacementHistory { labels, placements: placements.collect() })
}
