//! Collects recent failed policy calls from all nodes.

use crate::body::Json;
use crate::extract::LocalNode;
use crate::policy_status::policy_name;
use headwater_node_admin_api::policies::{PolicyFailure, PolicyFailures};
use headwater_node_policy::Failure;
use std::collections::BTreeMap;

const MAX_FAILURES: usize = 64;

/// List recent failed policy calls
#[utoipa::path(
    get,
    path = "/admin/policy-failures",
    operation_id = "policyFailures",
    responses((status = 200, body = PolicyFailures, description = "The failures on all reachable nodes.")),
)]
pub(crate) async fn list(LocalNode(state): LocalNode) -> Json<PolicyFailures> {
    let view = state.metadata.view();
    let mut by_id = BTreeMap::new();
    let mut missing_nodes = Vec::new();
    for (node, result) in state.peers.policy_failures().await {
        missing_nodes.extend(result.is_err().then_some(node.0));
        for failure in result.unwrap_or_default() {
            let id = failure.id();
            let Failure { policy, at_ms, cause, message, input, scenario } = failure;
            let merged = by_id.entry(id.clone()).or_insert_with(|| {
                let digest = policy.to_string();
                let name = policy_name(&view, policy);
                PolicyFailure { id, at_ms, nodes: Vec::new(), digest, name, cause, message, input, scenario }
            });
            merged.at_ms = merged.at_ms.max(at_ms);
            merged.nodes.push(node.0);
        }
    }
    let mut failures: Vec<_> = by_id.into_values().collect();
    failures.sort_by_key(|failure| failure.at_ms);
    failures.drain(..failures.len().saturating_sub(MAX_FAILURES));
    Json(PolicyFailures { failures, missing_nodes })
}
