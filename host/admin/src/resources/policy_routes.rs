//! Collects the routing decisions of all nodes.

use crate::body::Json;
use crate::extract::{LocalNode, Query};
use crate::openapi::BadRequest;
use crate::{AdminState, Problem};
use headwater_node_admin_api::routes::{PolicyRoutes, RouteDecision, RoutesQuery};
use headwater_node_control::routes;
use headwater_node_metadata::canonical_name;
use headwater_node_policy::{ClassFilter, RECENT_REQUESTS};

const MAX_REJECTIONS: usize = 20;

/// List the routing decisions by class of requests
///
/// A class is an operation, a name and a client's address. Each node keeps its classes in memory for 8 days.
#[utoipa::path(
    get,
    path = "/admin/policy-routes",
    operation_id = "policyRoutes",
    params(RoutesQuery),
    responses((status = 200, body = PolicyRoutes, description = "The decisions of all reachable nodes."), BadRequest),
)]
pub(crate) async fn list(
    LocalNode(state): LocalNode,
    Query(query): Query<RoutesQuery>,
) -> Result<Json<PolicyRoutes>, Problem> {
    let reports = state.peers.request_classes(&ClassFilter::All).await;
    let policies = state.policies.clone();
    let view = state.metadata.view();
    let mut routes = state.env.blocking(move || routes::combine(&policies, &view, &reports)).await;
    routes.decisions.truncate(query.limit.unwrap_or(usize::MAX));
    Ok(Json(routes))
}

/// The recent rejections that apply to this name.
pub(crate) async fn rejections_of(state: &AdminState, name: &str) -> Vec<RouteDecision> {
    let name = canonical_name(name).into_owned();
    let mut reports = state.peers.request_classes(&ClassFilter::RejectionsOf(name.clone())).await;
    if reports.values().flatten().all(|report| report.classes.is_empty()) {
        return Vec::new();
    }

    let policies = state.policies.clone();
    let view = state.metadata.view();
    let combined = state.env.blocking(move || {
        routes::keep_rejections_of(&policies, &view, &name, &mut reports);
        routes::combine(&policies, &view, &reports)
    });

    let mut rejections = combined.await.decisions;
    rejections.retain(|it| it.age_seconds.is_none_or(|age| age <= RECENT_REQUESTS.as_secs()));
    rejections.truncate(MAX_REJECTIONS);
    rejections
}
