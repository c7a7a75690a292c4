//! Exports recent placements for `headwater policy simulate` and `test` to replay.

use crate::body::Json;
use crate::extract::{LocalNode, Query};
use crate::openapi::BadRequest;
use headwater_node_admin_api::placements::{Placement, PlacementHistory, PlacementQuery};
use headwater_node_policy::PlacementRecord;

/// List the placements that this node has applied
#[utoipa::path(
    get,
    path = "/admin/placements",
    operation_id = "placements",
    params(PlacementQuery),
    responses((status = 200, body = PlacementHistory, description = "The most recent placements."), BadRequest),
)]
pub(crate) async fn list(
    LocalNode(state): LocalNode,
    Query(query): Query<PlacementQuery>,
) -> Json<PlacementHistory> {
    let view = state.metadata.view();
    let labels = view.nodes().map(|node| (node.id.0, (*node.labels).clone())).collect();
    let placements = state.policies.placements().into_iter().map(|record| {
        let PlacementRecord { id, stream, content_type, proposer, owner, policy, candidates } = record;
        Placement { id, stream, content_type, proposer, owner, policy, candidates }
    });
    let scenario = query.scenario.then(|| state.policies.decisions_as_scenario(&view)).flatten();
    Json(PlacementHistory { labels, placements: placements.collect(), scenario })
}
