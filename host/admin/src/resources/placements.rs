//! Exports recent placements for `headwater policy simulate` and `test` to replay.

use crate::body::Json;
use crate::extract::{LocalNode, Query};
use crate::openapi::BadRequest;
use headwater_node_admin_api::placements::{Placement, PlacementHistory, PlacementQuery};
use headwater_node_metadata::canonical_name;
use headwater_node_policy::PlacementRecord;
use std::collections::BTreeMap;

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
    let records = state.policies.placements();

    let mut stream_labels = BTreeMap::new();
    for record in &records {
        let labels = view.stream_labels(&canonical_name(&record.stream));
        if !labels.is_empty() {
            stream_labels.insert(record.stream.clone(), labels.to_map());
        }
    }

    let placements = records.into_iter().map(|record| {
        let PlacementRecord { id, stream, content_type, proposer, owner, policy, candidates } = record;
        Placement { id, stream, content_type, proposer, owner, policy, candidates }
    });
    let scenario = query.scenario.then(|| state.policies.decisions_as_scenario(&view)).flatten();
    Json(PlacementHistory { labels, stream_labels, placements: placements.collect(), scenario })
}
