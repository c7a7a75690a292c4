//! What is where: probes, the cluster, its nodes, its streams. Reads the published view and changes
//! nothing.
//!
//! Everything here also answers without a quorum, from what this node last heard: that is when a
//! person needs it most.

use super::{Body, Problem, json_answer, json_with, retention};
use crate::AdminState;
use headwater_metadata::{Delivery, Digest, Node, NodeId, Ownership, Position, Stream, View};
use headwater_node_api::Phase;
use headwater_node_protocol::offset::{self, Family};
use headwater_raft::Standing;
use http::{Response, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use url::form_urlencoded;

/// Streams on a page at most.
const PAGE: usize = 1_000;
/// How long a question about one thing waits for fresh metadata.
pub const FRESH: Duration = Duration::from_secs(2);

/// The process is alive.
pub fn health(parts: Option<&AdminState>) -> Response<Body> {
    match parts.and_then(|parts| parts.metadata.status().fatal) {
        None => json_answer(&json!({ "status": "alive" })),
        Some(why) => Problem::unavailable(format!("the metadata log has stopped: {why}")).answer(),
    }
}

/// Registered and serving.
pub fn ready(parts: Option<&AdminState>) -> Response<Body> {
    let phase = parts.map(|parts| parts.phase.borrow().clone());
    if phase == Some(Phase::Registering)
        && let Some(behind) = parts.and_then(|parts| parts.metadata.status().behind)
    {
        return Problem::unavailable(behind.to_string()).answer();
    }
    match phase {
        Some(Phase::Serving(session)) => {
            // Ready all the same without a quorum: no other node could do more, and open streams go on.
            let quorum = parts.is_some_and(|parts| parts.metadata.status().quorum);
            let (node, epoch) = (session.node, session.epoch);
            json_answer(&json!({ "status": "ready", "node": node, "epoch": epoch, "quorum": quorum }))
        }
        Some(phase) => Problem::unavailable(phase.to_string()).answer(),
        None => Problem::unavailable("the node is starting").answer(),
    }
}

/// `GET /admin/cluster`.
pub fn cluster(parts: &AdminState) -> Response<Body> {
    let (view, status) = (parts.metadata.view(), parts.metadata.status());
    let (totals, digests) = (view.totals(), view.digests());
    let ids = |members: &[headwater_raft::Member]| members.iter().map(|m| m.node).collect::<BTreeSet<_>>();
    json_answer(&json!({
        "cluster": status.cluster.to_string(),
        "node": parts.node,
        "leader": status.leader.map(|leader| leader.node),
        "quorum": status.quorum,
        "term": status.term,
        "applied_index": view.index(),
        "state_digest": format!("{}{}", digests.fencing, digests.placement),
        "fencing_digest": digests.fencing.to_string(),
        "placement_digest": digests.placement.to_string(),
        "standing": standing(*parts.metadata.standing().borrow()),
        "behind": status.behind.map(|behind| behind.to_string()),
        "voters": ids(&status.voters),
        "learners": ids(&status.learners),
        "nodes": view.sessions().count(),
        "streams": {
            "total": totals.total(),
            "unplaced": totals.unplaced,
            "placed": totals.placed,
            "opened": totals.opened,
            "closed": totals.closed,
        },
        "transfers": view.transfer_count(),
        "recoveries": view.unrecovered().map(|ended| ended.session.to_string()).collect::<Vec<_>>(),
        "policy": policy(parts, &view),
    }))
}

/// How this node's state stands to those of the others.
fn standing(standing: Standing) -> &'static str {
    match standing {
        Standing::Sound => "sound",
        Standing::Unsettled => "unsettled",
        Standing::Apart => "apart",
    }
}

fn policy(parts: &AdminState, view: &View) -> Value {
    let active = view.active_policy();
    json!({
        "name": policy_name(view, active.policy),
        "digest": active.policy.to_string(),
        "activated_index": active.index,
        "routing": parts.policies.active().unwrap_or(Digest::BUILTIN).to_string(),
        "fallbacks": parts.policies.counters().fallbacks(),
        "without_effect": without_effect(parts, view),
    })
}

/// Why the active policy does not decide, who does meanwhile, and what to do; `None` when it decides.
pub fn without_effect(parts: &AdminState, view: &View) -> Option<String> {
    let suspended = || parts.policies.routing_is_suspended().then(|| keeps_failing(view));
    places_nothing(parts, view).or_else(suspended)
}

fn keeps_failing(view: &View) -> String {
    let active = view.active_policy().policy;
    // The version before it may have its name.
    let (name, digest) = (policy_name(view, active), active.to_string());
    format!(
        "`{name}` keeps failing or takes too long, and is asked only now and then; the built-in rule decides the \
         rest: headwater policy rollback {}",
        &digest[..12]
    )
}

/// The same for placement alone.
pub fn places_nothing(parts: &AdminState, view: &View) -> Option<String> {
    let active = view.active_policy().policy;
    let name = policy_name(view, active);
    // The built-in component says what the rule without one does.
    if active == Digest::BUILTIN || active == headwater_policy::builtin().0 {
        None
    } else if let Some(why) = parts.policies.broken(active) {
        Some(format!(
            "`{name}` cannot run in this version of headwater, and the built-in rule decides in its place: build it \
             for this version, push and activate it, or activate another one ({why})"
        ))
    } else if view.common_engine().is_none() {
        Some(format!(
            "the nodes do not run the same build of headwater, and the built-in rule places streams: `{name}` does \
             once all run the same file"
        ))
    } else if !parts.policies.is_ready(active) {
        Some(format!(
            "`{name}` is not compiled on this node yet: placements wait for it, requests are routed as before"
        ))
    } else if view.active_policy().is_suspended() {
        Some(keeps_failing(view))
    } else {
        None
    }
}

/// A policy's name for people.
pub fn policy_name(view: &View, digest: Digest) -> String {
    match view.policy(digest) {
        Some(policy) => policy.name.to_string(),
        None if digest == Digest::BUILTIN => "native".to_owned(),
        None => "unknown".to_owned(),
    }
}

/// `GET /admin/nodes`.
pub fn nodes(parts: &AdminState) -> Response<Body> {
    let view = parts.metadata.view();
    // Known to the leader alone; another node shows what the log says.
    let silent: Vec<_> = parts.metadata.silent_sessions().iter().map(|silent| silent.session).collect();
    let shown = view.nodes().map(|node| {
        let mut shown = one_node(parts, &view, node);
        if node.session().is_some_and(|session| silent.contains(&session)) {
            shown["state"] = "silent".into();
        }
        shown
    });
    json_answer(&shown.collect::<Vec<_>>())
}

/// `GET /admin/nodes/{id}`.
pub async fn node(parts: &AdminState, id: NodeId) -> Result<Response<Body>, Problem> {
    let view = super::change::fresh(parts).await;
    let node = view.node(id).ok_or_else(|| Problem::absent(format!("there is no node {id}")))?;
    let mut shown = one_node(parts, &view, node);
    // Why a stream stays is known to the node that has it.
    if node.empties()
        && id != parts.node
        && let Ok(held) = parts.peers.blocked_transfers(id).await
        && let Some(cannot_move) = shown["drain"]["cannot_move"].as_array_mut()
    {
        cannot_move
            .extend(held.iter().map(|(reason, streams)| json!({ "reason": reason, "streams": streams })));
    }
    Ok(json_answer(&shown))
}

/// `GET /admin/subscriptions`.
pub fn subscriptions(parts: &AdminState) -> Response<Body> {
    let view = parts.metadata.view();
    let now_ms = parts.metadata.lease().earliest_ms().unwrap_or_else(|| parts.env.now_ms());
    let shown = view.subscriptions().map(|it| {
        let (kind, to) = match &it.delivery {
            Delivery::Webhook(url) => ("webhook", url),
            Delivery::WakeStream(path) => ("pull-wake", path),
        };
        json!({
            "root": *it.interest.root,
            "id": *it.name,
            "type": kind,
            "to": **to,
            "status": if it.retry.is_some() { "failed" } else { "active" },
            "failures": it.retry.map_or(0, |retry| retry.failures),
            "retry_after": it.retry.map(|retry| retry.at_ms.saturating_sub(now_ms).div_ceil(1_000)),
        })
    });
    json_answer(&shown.collect::<Vec<_>>())
}

/// How far emptying a node has come; null when nobody wants it empty.
fn drain(parts: &AdminState, view: &View, node: &Node) -> Value {
    if !node.empties() {
        return Value::Null;
    }
    let progress = parts.controller.movement.progress(view, node.id);
    let left = &progress.left;
    let mut held = Vec::new();
    let mut hold = |reason: &str, streams: u64| {
        if streams > 0 {
            held.push(json!({ "reason": reason, "streams": streams }));
        }
    };
    hold("no other node takes streams: give one slots, undrain one, or start one", left.without_candidate);
    hold("the log of an ended session of the node is not replayed yet", left.recovering);
    if node.id == parts.node {
        parts.controller.movement.held().iter().for_each(|(why, streams)| hold(why, *streams));
    }
    json!({
        "done": left.left == 0,
        "left": left.left,
        "moved": progress.moved,
        "moving": left.moving,
        "recovering": left.recovering,
        "cannot_move": held,
    })
}

/// A node as the API shows it.
pub fn one_node(parts: &AdminState, view: &View, node: &Node) -> Value {
    let assigned = view.assigned(node.id);
    let state = match (&node.live, node.draining) {
        (None, _) => "evicted",
        (Some(live), _) if live.leaving => "stopping",
        (Some(_), true) => "draining",
        (Some(_), false) => "registered",
    };
    json!({
        "id": node.id,
        "epoch": node.highest,
        "address": node.live.as_ref().map(|live| live.info.address.clone()),
        "slots": node.slots,
        "labels": *node.labels,
        "draining": node.draining,
        "state": state,
        "assigned": assigned.total(),
        "placed": assigned.placed,
        "opened": assigned.opened,
        "load": view.reported(node.id).map(|said| json!({
            "appends": said.load.appends,
            "bytes": said.load.bytes,
            "open": said.load.open,
            "memory": said.load.memory,
            "placed_since": said.placed_since,
        })),
        "drain": drain(parts, view, node),
    })
}

/// `GET /admin/streams`: a page, by name. `next` is the `after` of the next page.
pub fn streams(parts: &AdminState, query: &str) -> Result<Response<Body>, Problem> {
    let (mut prefix, mut after, mut limit) = (String::new(), None, 100);
    for (key, value) in form_urlencoded::parse(query.as_bytes()) {
        match &*key {
            "prefix" => prefix = value.into_owned(),
            "after" => after = Some(value.into_owned()),
            "limit" => {
                limit =
                    value.parse().map_err(|_| Problem::bad(format!("limit `{value}` is not a number")))?;
            }
            other => return Err(Problem::bad(format!("this call has no parameter `{other}`"))),
        }
    }
    let limit = limit.clamp(1, PAGE);
    let view = parts.metadata.view();
    let mut page: Vec<_> = view.streams_by_name(after.as_deref(), &prefix).take(limit + 1).collect();
    let more = page.len() > limit;
    page.truncate(limit);
    let next = page.last().filter(|_| more).map(|stream| stream.name.clone());
    let streams: Vec<_> = page.into_iter().map(|stream| one_stream(&view, stream)).collect();
    Ok(json_answer(&json!({ "streams": streams, "next": next })))
}

/// `GET /admin/streams/{name}`.
pub async fn stream(parts: &AdminState, name: &str) -> Result<Response<Body>, Problem> {
    // Fresh when that is possible in short time, and what this node knows otherwise.
    let _ = parts.env.timeout(FRESH, parts.metadata.barrier()).await;
    let view = parts.metadata.view();
    let stream = find(&view, name)?;
    let mut shown = one_stream(&view, stream);
    let tail = parts.env.timeout(FRESH, tail(parts, stream)).await.flatten();
    shown["tail"] = json!(tail);
    if let Some(transfer) = stream.transfer {
        let held = parts.peers.blocked_transfer(transfer.source, stream.id).await;
        shown["transfer"]["held"] = json!(held.ok());
    }
    Ok(json_with(StatusCode::OK, &shown))
}

/// The durable tail: the committed end, or, of a stream that is open, what its owner says.
async fn tail(parts: &AdminState, stream: &Stream) -> Option<Position> {
    let session = match stream.ownership {
        Ownership::Opened(session) => session,
        _ => return Some(stream.end),
    };
    if session.node == parts.node {
        let streams = parts.streams.load_full()?;
        return streams.look(stream.id).await.ok().map(|info| info.tail);
    }
    parts.peers.tail(session.node, stream.id).await.ok()
}

/// The stream of a name, as an operator means it.
pub fn find<'a>(view: &'a View, name: &str) -> Result<&'a Stream, Problem> {
    match view.stream_by_name(name) {
        Some(stream) if !stream.deleted => Ok(stream),
        _ => Err(Problem::absent(format!("there is no stream {name}"))),
    }
}

/// A stream as the API shows it: what the log says, also of an owner that is gone.
pub fn one_stream(view: &View, stream: &Stream) -> Value {
    let (ownership, owner): (_, Option<NodeId>) = match stream.ownership {
        Ownership::Unplaced => ("unplaced", None),
        Ownership::Placed(node) => ("placed", Some(node)),
        Ownership::Opened(session) => ("opened", Some(session.node)),
        Ownership::Closed(_) => ("closed", None),
    };
    let last_owner = match stream.ownership {
        Ownership::Closed(node) => Some(node),
        _ => None,
    };
    json!({
        "name": *stream.name,
        "id": stream.id,
        "content_type": *stream.content_type,
        "ownership": ownership,
        "owner": owner,
        "last_owner": last_owner,
        "epoch": stream.epoch,
        "start": stream.start,
        "end": stream.end,
        "earliest_offset": offset::encode(&Family::of(view, stream), stream.start),
        "retention": retention::limits(view.retention(stream.id)),
        "eof": stream.eof,
        "damaged": stream.damaged,
        "transfer": stream.transfer.map(|t| json!({ "source": t.source, "target": t.target })),
        "waits_for": view.waits_for_recovery(stream).map(|session| session.to_string()),
    })
}
