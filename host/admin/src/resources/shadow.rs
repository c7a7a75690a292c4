//! Shadow evaluation: runs a policy on live decisions without applying its results.

use super::activation::wait_for_compilation;
use super::policies::resolve;
use crate::audit::{Audit, Subject};
use crate::body::Json;
use crate::extract::LocalNode;
use crate::metadata::{latest_view, propose};
use crate::openapi::{Conflict, NotFound, Refused};
use crate::policy_settings::Requested;
use crate::policy_status::policy_name;
use crate::{Problem, policy_settings};
use headwater_node_admin_api::shadow::{
    Difference, Differences, NoShadowPolicy, ShadowClass, ShadowPolicy, ShadowReport, ShadowRequest,
    ShadowStart, Tally,
};
use headwater_node_metadata::Command;
use headwater_node_policy::{ClassReport, Example, Findings, ShadowVerdict};
use std::cmp::Reverse;
use std::collections::BTreeMap;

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
pub(crate) async fn start(
    LocalNode(state): LocalNode,
    audit: Audit,
    Json(request): Json<ShadowRequest>,
) -> Result<Json<ShadowPolicy>, Problem> {
    let view = latest_view(&state).await;
    let policy = resolve(&view, &request.digest)?;
    audit.subject(Subject::policy(&view, policy));

    let config =
        Requested { config: request.config.as_deref(), ..Requested::default() }.config(&view, policy)?;
    wait_for_compilation(&state, policy).await?;
    policy_settings::validate(&state, policy, &config).await?;
    propose(&state, Command::shadow(Some((policy, config)))).await?;
    let name = policy_name(&state.metadata.view(), policy);
    Ok(Json(ShadowPolicy { digest: policy.to_string(), name }))
}

/// Stop shadow evaluation
#[utoipa::path(
    delete,
    path = "/admin/policies/shadow",
    operation_id = "endShadow",
    responses((status = 200, body = NoShadowPolicy, description = "There is no shadow policy.")),
)]
pub(crate) async fn stop(LocalNode(state): LocalNode) -> Result<Json<NoShadowPolicy>, Problem> {
    propose(&state, Command::shadow(None)).await?;
    Ok(Json(NoShadowPolicy::default()))
}

/// Get the results of shadow evaluation
#[utoipa::path(
    get,
    path = "/admin/policies/shadow",
    operation_id = "shadowFindings",
    responses((status = 200, body = ShadowReport, description = "The sum over all reachable nodes.")),
)]
pub(crate) async fn report(LocalNode(state): LocalNode) -> Json<ShadowReport> {
    let view = state.metadata.view();
    let Some(policy) = view.active_policy().shadow else { return Json(ShadowReport::default()) };
    let (findings, mut classes) = tokio::join!(biased; state.peers.findings(), state.peers.shadow_classes());

    let mut total = Findings::default();
    let mut reports = Vec::new();
    let mut since = Vec::new();
    for (node, result) in findings {
        let Some((_, mut findings)) = result.ok().filter(|(digest, _)| *digest == policy) else { continue };
        let report = classes.remove(&node).and_then(Result::ok).filter(|(digest, _)| *digest == policy);
        let age = report.as_ref().and_then(|(_, report)| report.recorded_for);
        since.push(ShadowStart { node: node.0, age_seconds: age.map(|age| age.as_secs()) });

        match report {
            Some((_, report)) => reports.push(report),
            // Only the first examples are kept, and this node has nothing else to show.
            None => std::mem::swap(&mut total, &mut findings),
        }
        total.add(findings);
    }

    Json(ShadowReport {
        digest: Some(policy.to_string()),
        name: Some(policy_name(&view, policy)),
        nodes: Some(since.iter().map(|start| start.node).collect()),
        placements: Some(describe(total.placements)),
        routes: Some(describe(total.routes)),
        skipped: Some(total.skipped),
        classes: Some(combine_classes(&reports)),
        since: Some(since),
    })
}

/// A row for each class and difference. Each client's first row comes before any second one, so that a quiet client is
/// seen next to a busy one.
fn combine_classes(reports: &[ClassReport<ShadowVerdict>]) -> Vec<ShadowClass> {
    let mut totals = BTreeMap::new();
    for report in reports {
        for class in &report.classes {
            for decision in &class.decisions {
                let key = &class.key;
                let row =
                    (key.names.to_string(), key.clients, key.operation.as_str(), decision.verdict.clone());
                let (count, age) = totals.entry(row).or_insert((0, u64::MAX));
                *count += decision.count;
                *age = report.age(decision).unwrap_or_default().as_secs().min(*age);
            }
        }
    }

    let mut totals = Vec::from_iter(totals);
    totals.sort_by_key(|(_, (count, _))| Reverse(*count));

    let mut rows_by_client = BTreeMap::<_, usize>::new();
    let mut rows = Vec::new();
    for ((name, clients, operation, verdict), (count, age_seconds)) in totals {
        let rank = rows_by_client.entry(clients).or_default();
        *rank += 1;

        let ShadowVerdict { kind, decided, candidate } = verdict;
        let operation = operation.to_owned();
        let client = clients.map(|clients| clients.to_string());
        rows.push((
            *rank,
            ShadowClass { operation, name, client, kind, decided, candidate, count, age_seconds },
        ));
    }

    rows.sort_by_key(|(rank, _)| *rank);
    rows.into_iter().map(|(_, row)| row).collect()
}

fn describe(tally: headwater_node_policy::Tally) -> Tally {
    let judged = tally.judged();
    let example = |Example { asked, decided, candidate }| Difference { asked, decided, candidate };
    let differed = tally.differed.into_iter().map(|(kind, differences)| {
        let examples = differences.examples.into_iter().map(example).collect();
        (kind, Differences { count: differences.count, examples })
    });
    Tally { judged, agreed: tally.agreed, differed: differed.collect() }
}
