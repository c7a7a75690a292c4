//! Collects the request counters of all nodes.

use crate::AdminState;
use crate::body::Json;
use crate::diagnosis::history::{INTERVAL, READINGS};
use crate::diagnosis::survey;
use crate::extract::LocalNode;
use futures_util::future::join_all;
use headwater_node_admin_api::traffic::{NodeTraffic, Traffic, TrafficHistory, TrafficReading};
use headwater_node_env::Histogram;
use headwater_node_metadata::NodeId;
use headwater_node_peer::TrafficCounters;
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
pub(crate) async fn get(LocalNode(state): LocalNode) -> Json<Traffic> {
    let mut nodes = Vec::new();
    let mut missing_nodes = Vec::new();
    for (node, response) in &survey(&state).await.responses {
        match response.report() {
            Some(report) => nodes.push(describe(*node, report.time_ms, &report.traffic)),
            None => missing_nodes.push(node.0),
        }
    }
    Json(Traffic { latency_bounds: latency_bounds(), nodes, missing_nodes })
}

/// Get the request counters of the last 15 minutes
///
/// Each node keeps its own in memory, so they end with its process. Waits up to 2 s for the nodes.
#[utoipa::path(
    get,
    path = "/admin/traffic/history",
    operation_id = "traffic_history",
    responses((status = 200, body = TrafficHistory, description = "The counters of all reachable nodes.")),
)]
pub(crate) async fn history(LocalNode(state): LocalNode) -> Json<TrafficHistory> {
    let view = state.metadata.view();
    let now_ms = state.env.now_ms();
    let nodes: Vec<_> =
        state.metadata.present_nodes().into_iter().filter(|node| !view.is_removed(*node)).collect();
    let histories = join_all(nodes.iter().map(|node| fetch_history(&state, *node))).await;
    let ages = (0..READINGS as u32).rev().map(|step| INTERVAL * step);
    let readings = ages.map(|age| {
        let nodes = nodes.iter().zip(&histories).filter_map(|(node, history)| {
            let history = history.as_ref()?;
            let (at, counters) = history[..history.partition_point(|(at, _)| *at >= age)].last()?;
            let time = now_ms.saturating_sub(at.as_millis() as u64);
            // A longer gap means that the node was paused.
            (*at < age + INTERVAL * 2).then(|| describe(*node, time, counters))
        });
        TrafficReading { age: age.as_secs(), nodes: nodes.collect() }
    });
    let readings = readings.filter(|reading| !reading.nodes.is_empty()).collect();
    let missing = nodes.iter().zip(&histories).filter(|(_, history)| history.is_none());
    let missing_nodes = missing.map(|(node, _)| node.0).collect();
    Json(TrafficHistory { latency_bounds: latency_bounds(), readings, missing_nodes })
}

async fn fetch_history(state: &AdminState, node: NodeId) -> Option<Vec<(Duration, TrafficCounters)>> {
    match node == state.node {
        true => Some(state.diagnosis.traffic_history()),
        false => state.peers.traffic_history(node).await.ok(),
    }
}

fn describe(node: NodeId, time: u64, counters: &TrafficCounters) -> NodeTraffic {
    NodeTraffic {
        id: node.0,
        time,
        requests: counters.requests,
        errors: counters.errors,
        appends: counters.appends,
        appended_bytes: counters.appended_bytes,
        append_latency: counters.append_latency.clone(),
    }
}

fn latency_bounds() -> Vec<f64> {
    Histogram::BOUNDS.iter().map(Duration::as_secs_f64).collect()
}
