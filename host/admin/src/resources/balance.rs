//! Configures automatic rebalancing, and reports refused and misplaced streams.

use crate::audit::Audit;
use crate::body::Json;
use crate::extract::LocalNode;
use crate::metadata::{latest_view, propose};
use crate::{AdminState, Problem};
use headwater_node_admin_api::balance::{
    AffectedStream, AffectedStreams, AutoRebalance, AutoRebalanceRequest, Balance, parse_budget,
    parse_cooldown,
};
use headwater_node_admin_api::values::show_duration;
use headwater_node_metadata::{self as model, Command, View};
use headwater_node_peer::{BalanceReport, StreamSample};

/// Turn automatic rebalancing on or off
#[utoipa::path(
    post,
    path = "/admin/rebalance/auto",
    operation_id = "setAutoRebalance",
    request_body = AutoRebalanceRequest,
    responses((status = 200, body = AutoRebalance, description = "The new settings.")),
)]
pub(crate) async fn set_auto(
    LocalNode(state): LocalNode,
    audit: Audit,
    Json(AutoRebalanceRequest { enabled, budget, cooldown }): Json<AutoRebalanceRequest>,
) -> Result<Json<AutoRebalance>, Problem> {
    if !enabled {
        audit.note("disabled");
    }

    let budget = budget.map(parse_budget).transpose().map_err(Problem::bad)?;
    let cooldown = cooldown.as_deref().map(parse_cooldown).transpose().map_err(Problem::bad)?;
    let current = latest_view(&state).await.auto_rebalance();
    let settings = model::AutoRebalance {
        enabled,
        budget: budget.unwrap_or(current.budget),
        cooldown: cooldown.unwrap_or(current.cooldown),
    };
    propose(&state, Command::SetAutoRebalance(settings)).await?;
    Ok(Json(describe(settings)))
}

/// Get refused streams, policy violations and the state of automatic rebalancing
#[utoipa::path(
    get,
    path = "/admin/balance",
    operation_id = "balance",
    responses((status = 200, body = Balance, description = "This node's view and the leader's findings.")),
)]
pub(crate) async fn get(LocalNode(state): LocalNode) -> Json<Balance> {
    let view = state.metadata.view();
    let (report, error) = match leader_report(&state, &view).await {
        Ok(report) => (report, None),
        Err(error) => (BalanceReport::default(), Some(format!("cannot get the leader's findings: {error}"))),
    };
    let violations = match report.violations {
        _ if !view.is_enforced() => Some(StreamSample::default()),
        Some((index, found)) if index >= view.constraints_index() => Some(found),
        _ => None,
    };
    let mut refused = StreamSample::default();
    for id in view.refused() {
        refused.push(id, view.history(id).last().map_or("", |event| &event.decision.reason));
    }
    Json(Balance {
        auto: describe(view.auto_rebalance()),
        refused: affected(&view, refused),
        violations: violations.map(|found| affected(&view, found)),
        unstable: affected(&view, report.auto.unstable),
        pending: report.auto.pending,
        cooling_down: report.auto.cooling_down,
        problem: error.or(report.auto.problem),
    })
}

async fn leader_report(state: &AdminState, view: &View) -> Result<BalanceReport, String> {
    if !view.is_enforced() && !view.auto_rebalance().enabled {
        return Ok(BalanceReport::default());
    }
    let leader = state.metadata.status().leader.ok_or("there is no leader")?;
    state.peers.balance(leader.node).await.map_err(|error| error.to_string())
}

fn describe(model::AutoRebalance { enabled, budget, cooldown }: model::AutoRebalance) -> AutoRebalance {
    AutoRebalance { enabled, budget: budget.get(), cooldown: show_duration(cooldown) }
}

fn affected(view: &View, sample: StreamSample) -> AffectedStreams {
    let examples = sample.examples.into_iter().filter_map(|(id, reason)| {
        let stream = view.stream(id)?;
        let node = stream.ownership.last_node().map(|node| node.0);
        Some(AffectedStream { stream: stream.name.to_string(), node, reason })
    });
    AffectedStreams { count: sample.count, examples: examples.collect() }
}
