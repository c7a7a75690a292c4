//! Trying a policy on this cluster without activating it: where the next streams would go, and the
//! placements that were applied, to be replayed elsewhere. Changes nothing.

use super::change::fresh;
use super::policies::resolve;
use super::{Body, Call, Problem, json_answer, while_waited_for};
use crate::AdminState;
use headwater_metadata::View;
use headwater_node_control::rebalance;
use headwater_node_protocol::name;
use headwater_policy::simulate::{Named, Setup, Step, simulate_while};
use headwater_policy::{History, Node};
use http::{Response, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

/// Most streams of one simulation: each is a call of the policy, twice.
const MOST: u64 = 10_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Wish {
    streams: u64,
    /// Their paths, as in [`Setup`].
    names: Option<String>,
    tenants: u64,
    /// The node that all requests arrive at; all of them, mixed, when absent.
    proposer: Option<u64>,
}

impl Default for Wish {
    fn default() -> Self {
        Wish { streams: 1000, names: None, tenants: 10, proposer: None }
    }
}

/// `POST /admin/policies/{digest}/simulate`.
pub async fn next(call: Call<'_>, policy: &str) -> Result<Response<Body>, Problem> {
    let parts = call.parts.clone();
    let wish: Wish = call.json().await?;
    if wish.streams > MOST {
        return Err(Problem::bad(format!("a simulation places at most {MOST} streams")));
    }
    if let Some(names) = &wish.names {
        name::check(names).map_err(|why| Problem::bad(why.to_string()))?;
    }
    let view = fresh(&parts).await;
    let digest = resolve(&view, policy)?;
    let (asked, component) = match view.policy(digest) {
        Some(policy) => (digest, policy.component.clone()),
        // The native rule and the built-in policy are one.
        None => (headwater_policy::builtin().0, headwater_policy::builtin().1.into()),
    };
    let setup = Setup {
        nodes: nodes(&view),
        streams: wish.streams,
        names: wish.names,
        tenants: wish.tenants,
        proposer: wish.proposer.map(|id| id.to_string()),
        events: Vec::new(),
        rebalance: false,
    };
    let before = setup.nodes.clone();
    let turn = rebalance::ONE_AT_A_TIME.lock().await;
    let (_waits, time) = while_waited_for(&parts.env);
    let simulated = tokio::task::spawn_blocking(move || {
        // Kept as long as the simulation runs.
        let _turn = turn;
        parts.policies.prepare(asked, component).map_err(|why| why.to_string())?;
        let trial = parts.policies.trial(asked).map_err(|why| why.to_string())?;
        simulate_while(&trial, &setup, &time).map_err(|why| why.to_string())
    })
    .await
    .map_err(|_| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "the simulation broke off"))?
    .map_err(Problem::conflict)?;
    let step = &simulated.steps[0];
    Ok(json_answer(&json!({
        "digest": digest.to_string(),
        "streams": wish.streams,
        "nodes": before.iter().map(|named| gets(named, step)).collect::<Vec<_>>(),
        "unplaced": step.spread.unplaced,
        "fallbacks": step.fallbacks,
    })))
}

fn gets(named: &Named, step: &Step) -> Value {
    let node = &named.node;
    let share = step.spread.nodes.iter().find(|share| share.id == node.id);
    json!({
        "id": node.id,
        "slots": node.slots,
        "draining": node.draining,
        "assigned": node.assigned,
        "gets": share.map_or(0, |share| share.streams),
    })
}

/// The registered nodes with what they have, by id.
fn nodes(view: &View) -> Vec<Named> {
    let live = view.nodes().filter(|node| node.live.is_some());
    let named = live.map(|node| Named {
        name: node.id.to_string(),
        node: Node {
            assigned: view.assigned(node.id).total(),
            labels: (*node.labels).clone(),
            draining: node.empties(),
            load: view.reported(node.id).copied().map(Into::into),
            ..Node::new(node.id.0, node.slots)
        },
    });
    named.collect()
}

/// `GET /admin/placements`.
pub fn history(parts: &AdminState) -> Response<Body> {
    let view = parts.metadata.view();
    let labels = view.nodes().map(|node| (node.id.0, (*node.labels).clone())).collect();
    json_answer(&History { labels, placements: parts.policies.placements() })
}
