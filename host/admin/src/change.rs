//! What an operator changes: a node's slots, labels and draining, evictions, transfers, the balance, the
//! accepted loss of a damaged stream. Each is one command of the metadata log, or several alike.

use super::{Body, Call, Problem, api, json_answer, json_with, while_waited_for};
use crate::AdminState;
use headwater_metadata::{Command, Expiry, NodeId, Outcome, Rejection, View};
use headwater_node_api::values;
use headwater_node_control::assignment::Move;
use headwater_node_control::movement;
use headwater_node_control::rebalance::{self, NotPlanned};
use headwater_raft::{KeepError, Kept, ProposeError};
use http::{Response, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use url::form_urlencoded;

/// So many moves of a balancing are listed.
const SHOWN_MOVES: usize = 1_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeChange {
    slots: Option<u32>,
    labels: Option<BTreeMap<String, String>>,
    draining: Option<bool>,
}

/// `POST /admin/nodes/{id}`.
pub async fn set_node(call: Call<'_>, id: &str) -> Result<Response<Body>, Problem> {
    let (parts, node) = (call.parts, node_id(id)?);
    let NodeChange { slots, labels, draining } = call.json().await?;
    if slots.is_none() && labels.is_none() && draining.is_none() {
        return Err(Problem::bad("nothing to change: give slots, labels or draining"));
    }
    for (key, value) in labels.iter().flatten() {
        if key.contains('=') {
            return Err(Problem::bad(format!("`{key}` is not the key of a label: it has an equals sign")));
        }
        values::label(&format!("{key}={value}")).map_err(Problem::bad)?;
    }
    let labels = labels.map(values::labels).transpose().map_err(Problem::bad)?;
    let view = fresh(parts).await;
    if view.node(node).is_none() {
        return Err(Problem::absent(format!("there is no node {node}")));
    }
    propose(parts, Command::SetNode { node, slots, labels, draining }).await?;
    let mut view = parts.metadata.view();
    if draining == Some(false) {
        // Who wants the node back wants back what is still on its way.
        movement::cancel(&parts.controller, view.leaving(node).collect()).await;
        view = parts.metadata.view();
    }
    parts.controller.movement.look(&view);
    let node = view.node(node).ok_or_else(|| Problem::absent(format!("there is no node {node}")))?;
    Ok(json_answer(&api::one_node(parts, &view, node)))
}

/// `DELETE /admin/nodes/{id}`: ends the registered session of the node; with `?if_silent=true` only when it does not
/// answer.
pub async fn evict(parts: &AdminState, id: &str, query: &str) -> Result<Response<Body>, Problem> {
    let node = node_id(id)?;
    let if_silent = match query {
        "" | "if_silent=false" => false,
        "if_silent=true" => true,
        other => return Err(Problem::bad(format!("`{other}` is no query of this call: ?if_silent=true is"))),
    };
    let view = fresh(parts).await;
    let known = view.node(node).ok_or_else(|| Problem::absent(format!("there is no node {node}")))?;
    let Some(session) = known.session() else {
        return Err(Problem::conflict(format!("node {node} has no session: it was evicted before")));
    };
    if if_silent && parts.peers.is_reachable(node).await {
        return Err(Problem::conflict(format!(
            "node {node} is alive: `headwater drain {node}` moves its streams without a break, and `headwater evict \
             {node} --force` ends its session all the same"
        )));
    }
    propose(parts, Command::Evict { session, silent: false }).await?;
    tracing::info!(%session, "evicted on request");
    Ok(json_answer(&json!({ "id": node, "epoch": session.epoch, "state": "evicted" })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TransferRequest {
    stream: String,
    to: u64,
}

/// `POST /admin/transfer`: accepted once the move is in the log; the source's node carries it out.
pub async fn transfer(call: Call<'_>) -> Result<Response<Body>, Problem> {
    let parts = call.parts;
    let TransferRequest { stream, to } = call.json().await?;
    let (_waits, time) = while_waited_for(&parts.env);
    let mut view = fresh(parts).await;
    let proposed = loop {
        let found = api::find(&view, &stream)?;
        let command = Command::Transfer { stream: found.id, epoch: found.epoch, target: NodeId(to) };
        headwater_env::fail_point!(&format!("transfer.found{stream}"));
        let proposed = parts.metadata.propose(command).await;
        // Opened meanwhile: the request names no epoch, so it means that one as well.
        let opened = matches!(proposed, Ok(Outcome::Rejected(Rejection::StreamEpoch { .. })));
        if !opened || !time() {
            break proposed;
        }
        view = parts.metadata.view();
    };
    if let Outcome::Applied(_) = accepted(proposed)? {
        parts.controller.movement.count_started();
    }
    let view = parts.metadata.view();
    Ok(json_with(StatusCode::ACCEPTED, &api::one_stream(&view, api::find(&view, &stream)?)))
}

/// `DELETE /admin/transfer?stream=NAME`: takes a pending move back; the stream stays where it is, or is
/// closed when its source has let go already.
pub async fn cancel_transfer(parts: &AdminState, query: &str) -> Result<Response<Body>, Problem> {
    let mut name = None;
    for (key, value) in form_urlencoded::parse(query.as_bytes()) {
        match &*key {
            "stream" => name = Some(value.into_owned()),
            other => return Err(Problem::bad(format!("this call has no parameter `{other}`"))),
        }
    }
    let name = name.ok_or_else(|| Problem::bad("name the stream: ?stream=/NAME"))?;
    let view = fresh(parts).await;
    let found = api::find(&view, &name)?;
    propose(parts, Command::CancelTransfer { stream: found.id, epoch: found.epoch }).await?;
    parts.controller.movement.count_cancelled();
    let view = parts.metadata.view();
    Ok(json_answer(&api::one_stream(&view, api::find(&view, &name)?)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RebalanceRequest {
    #[serde(default)]
    dry_run: bool,
}

/// `POST /admin/rebalance`: plans the moves and, unless it is a dry run, has them made in the background.
pub async fn rebalance(call: Call<'_>) -> Result<Response<Body>, Problem> {
    let parts = call.parts;
    let RebalanceRequest { dry_run } = call.json().await?;
    if let Some(why) = api::places_nothing(parts, &*fresh(parts).await) {
        return Err(Problem::conflict(format!("streams stay where the policy has put them: {why}")));
    }
    let (_waits, time) = while_waited_for(&parts.env);
    let moves = rebalance::plan(&parts.controller, time).await.map_err(|why| match why {
        NotPlanned::BrokeOff => Problem::new(StatusCode::INTERNAL_SERVER_ERROR, why.to_string()),
        NotPlanned::TooSlow => Problem::conflict(why.to_string()),
    })?;
    let shown: Vec<_> = moves.iter().take(SHOWN_MOVES).map(one_move).collect();
    let answer = json!({ "planned": moves.len(), "moves": shown, "dry_run": dry_run });
    if dry_run {
        return Ok(json_answer(&answer));
    }
    if !rebalance::start(&parts.controller, moves) {
        return Err(Problem::conflict(
            "this node balances already: GET /admin/rebalance shows how far it is",
        ));
    }
    Ok(json_with(StatusCode::ACCEPTED, &answer))
}

fn one_move(it: &Move) -> Value {
    json!({ "stream": *it.name, "from": it.source, "to": it.target })
}

/// `GET /admin/rebalance`: how far the balancing has come that this node was asked for last.
pub fn rebalance_progress(parts: &AdminState) -> Response<Body> {
    let progress = parts.controller.rebalance.progress();
    json_answer(&json!({
        "running": progress.running,
        "planned": progress.planned,
        "done": progress.done,
        "failed": progress.failed,
    }))
}

/// `POST /admin/streams/{name}/accept-loss`.
pub async fn accept_loss(parts: &AdminState, name: &str) -> Result<Response<Body>, Problem> {
    let view = fresh(parts).await;
    let found = api::find(&view, name)?;
    let now_ms = match parts.metadata.lease().latest_ms() {
        Some(now_ms) => now_ms,
        // Its window begins now, and by a wrong clock that might be over already.
        None if matches!(found.expiry, Expiry::Ttl(_)) => {
            return Err(Problem::unavailable("the nodes have not compared their clocks yet"));
        }
        None => parts.env.now_ms(),
    };
    propose(parts, Command::AcceptLoss { stream: found.id, epoch: found.epoch, now_ms }).await?;
    let view = parts.metadata.view();
    Ok(json_answer(&api::one_stream(&view, api::find(&view, name)?)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StateRequest {
    keep: u64,
}

/// `POST /admin/state`: when the nodes' states differ and no majority has one, says whose counts.
pub async fn keep_state(call: Call<'_>) -> Result<Response<Body>, Problem> {
    let parts = call.parts;
    let StateRequest { keep } = call.json().await?;
    let told = parts.metadata.keep_state(NodeId(keep)).await.map_err(|why| match why {
        KeepError::Settled => Problem::conflict(why.to_string()),
        KeepError::NoNode(_) => Problem::absent(why.to_string()),
        KeepError::Silent(..) => Problem::unavailable(why.to_string()),
    })?;
    let nodes: Vec<_> = told
        .into_iter()
        .map(|(node, does)| {
            let does = match does {
                Some(Kept::GoesOn) => "goes on",
                Some(Kept::Stops) => "stops",
                None => "not reached",
            };
            json!({ "id": node, "does": does })
        })
        .collect();
    Ok(json_answer(&json!({ "keep": keep, "nodes": nodes })))
}

#[cfg(feature = "faults")]
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultRequest {
    name: String,
    action: String,
}

/// `POST /admin/faults`: gives a fail point an action.
#[cfg(feature = "faults")]
pub async fn fault(call: Call<'_>) -> Result<Response<Body>, Problem> {
    let FaultRequest { name, action } = call.json().await?;
    match headwater_env::faults::set(&name, &action) {
        true => Ok(json_answer(&json!({ "name": name, "action": action }))),
        false => Err(Problem::bad(format!("`{action}` is not an action of a fail point"))),
    }
}

/// A view that has what was committed before this request, when that is to be had in short time:
/// somebody who was just told of a stream or a session at one node names it at another.
pub(super) async fn fresh(parts: &AdminState) -> Arc<View> {
    let _ = parts.env.timeout(api::FRESH, parts.metadata.barrier()).await;
    parts.metadata.view()
}

pub(super) fn node_id(text: &str) -> Result<NodeId, Problem> {
    text.parse().map(NodeId).map_err(|_| Problem::bad(format!("`{text}` is not the id of a node")))
}

/// Proposes a command; a redundant one is a success.
pub async fn propose(parts: &AdminState, command: Command) -> Result<Outcome, Problem> {
    accepted(parts.metadata.propose(command).await)
}

fn accepted(proposed: Result<Outcome, ProposeError>) -> Result<Outcome, Problem> {
    match proposed {
        Ok(Outcome::Rejected(why)) => Err(rejected(&why)),
        Ok(outcome) => Ok(outcome),
        Err(e @ ProposeError::TooLarge { .. }) => {
            Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, e.to_string()))
        }
        Err(e) => Err(Problem::unavailable(e.to_string())),
    }
}

fn rejected(why: &Rejection) -> Problem {
    match why {
        Rejection::NoStream(_) | Rejection::NoPolicy(_) => Problem::absent(why.to_string()),
        Rejection::TooLarge(_) => Problem::new(StatusCode::PAYLOAD_TOO_LARGE, why.to_string()),
        // The proposer's own session: the same request is fine at another moment.
        Rejection::NotRegistered { .. } => Problem::unavailable(why.to_string()),
        _ => Problem::conflict(why.to_string()),
    }
}
