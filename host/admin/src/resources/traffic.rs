//! Collects the request counters of all nodes.

use crate::body::Json;
use crate::diagnosis::survey;
use crate::extract::LocalNode;
use headwater_env::Histogram;
use headwater_node_api::traffic::{NodeTraffic, Traffic};
use std::time::Duration;

/// Get the request counters of all nodes
///
/// Waits up to 2 s for the nodes. The result is reused for 1 s, so compute rates from each node's `time`.
#[utoipa::path(
    get,
    path = "/admin/traffic",
    operation_id = "traffic",
    responses((status = 200, body = Traffic, description = "The counters of all reachable nodes.")),
)]
pub async fn get(LocalNode(state): LocalNode) -> Json<Traffic> {
    let (mut nodes, mut missing_nodes) = (Vec::new(), Vec::new());
    for (node, response) in &survey(&state).await.responses {
        match response.report() {
            Some(report) => nodes.push(NodeTraffic {
                id: node.0,
                time: report.time_ms,
                requests: report.traffic.requests,
                errors: report.traffic.errors,
                appends: report.traffic.appends,
                appended_bytes: report.traffic.appended_bytes,
                append_latency: report.traffic.append_latency.clone(),
            }),
            None => missing_nodes.push(node.0),
        }
    }
    let latency_bounds = Histogram::BOUNDS.iter().map(Duration::as_secs_f64).collect();
    Json(Traffic { latency_bounds, nodes, missing_nodes })
}
