//! Shadow evaluation: runs a policy on live decisions without applying its results.

use super::activation::wait_for_compilation;
use super::policies::resolve;
use crate::body::Json;
use crate::extract::LocalNode;
use crate::metadata::{latest_view, propose};
use crate::openapi::{Conflict, NotFound, Refused};
use crate::policy_status::policy_name;
use crate::{Problem, policy_settings};
use headwater_metadata::Command;
use headwater_node_api::shadow::{
    Difference, Differences, NoShadowPolicy, ShadowPolicy, ShadowReport, ShadowRequest, Tally,
};
use headwater_policy::{Example, Findings};

/// Start evaluating a policy on live decisions without applying its results
#[utoipa::path(
    post,
    path = "/admin/policies/shadow",
    operation_id = "shadowPolicy",
    request_body = ShadowRequest,
    responses(
        (status = 200, body = ShadowPolicy, description = "Every node starts evaluating the policy."),
        NotFound, Conflict, Refused,
    ),
)]
pub async fn start(
    LocalNode(state): LocalNode,
    Json(request): Json<ShadowRequest>,
) -> Result<Json<ShadowPolicy>, Problem> {
    let view = latest_view(&state).await;
    let policy = resolve(&view, &request.digest)?;
    let config = policy_settings::requested(&view, policy, request.config.as_deref(), None)?.config;
    wait_for_compilation(&state, policy).await?;
    policy_settings::validate(&state, policy, &config).await?;
    let command = match config.is_empty() {
        true => Command::ShadowPolicy { policy: Some(policy) },
        false => Command::ShadowConfigured { policy, config },
    };
    propose(&state, command).await?;
    let name = policy_name(&state.metadata.view(), policy);
    tracing::info!(%name, %policy, "shadow evaluation started");
    Ok(Json(ShadowPolicy { digest: policy.to_string(), name }))
}

/// Stop shadow evaluation
#[utoipa::path(
    delete,
    path = "/admin/policies/shadow",
    operation_id = "endShadow",
    responses((status = 200, body = NoShadowPolicy, description = "There is no shadow policy.")),
)]
pub async fn stop(LocalNode(state): LocalNode) -> Result<Json<NoShadowPolicy>, Problem> {
    propose(&state, Command::ShadowPolicy { policy: None }).await?;
    Ok(Json(NoShadowPolicy::default()))
}

/// Get the results of shadow evaluation
#[utoipa::path(
    get,
    path = "/admin/policies/shadow",
    operation_id = "shadowFindings",
    responses((status = 200, body = ShadowReport, description = "The sum over all reachable nodes.")),
)]
pub async fn report(LocalNode(state): LocalNode) -> Json<ShadowReport> {
    let view = state.metadata.view();
    let Some(policy) = view.active_policy().shadow else { return Json(ShadowReport::default()) };
    let mut total = Findings::default();
    let mut nodes = Vec::new();
    for (node, result) in state.peers.findings().await {
        if let Some((_, findings)) = result.ok().filter(|(digest, _)| *digest == policy) {
            total.add(findings);
            nodes.push(node.0);
        }
    }
    Json(ShadowReport {
        digest: Some(policy.to_string()),
        name: Some(policy_name(&view, policy)),
        nodes: Some(nodes),
        placements: Some(describe(total.placements)),
        routes: Some(describe(total.routes)),
        skipped: Some(total.skipped),
    })
}

fn describe(tally: headwater_policy::Tally) -> Tally {
    let judged = tally.judged();
    let example = |Example { asked, decided, candidate }| Difference { asked, decided, candidate };
    let differed = tally.differed.into_iter().map(|(kind, differences)| {
        let examples = differences.examples.into_iter().map(example).collect();
        (kind, Differences { count: differences.count, examples })
    });
    Tally { judged, agreed: tally.agreed, differed: differed.collect() }
}
