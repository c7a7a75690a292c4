//! Lists, updates, drains and evicts nodes.

use crate::audit::Audit;
use crate::body::Json;
use crate::diagnosis::is_stale;
use crate::extract::{LocalNode, Query, TargetNode};
use crate::metadata::{latest_view, propose};
use crate::openapi::{BadRequest, Conflict, NodeParam, NotFound};
use crate::{AdminState, Problem, set_aside};
use headwater_node_admin_api::nodes::{
    BlockedStreams, Drain, EvictQuery, Eviction, Load, Node, NodeState, UpdateNodeRequest,
};
use headwater_node_admin_api::values;
use headwater_node_control::movement;
use headwater_node_metadata::{self as model, Command, NodeId, View};
use std::collections::BTreeSet;

/// List nodes
#[utoipa::path(
    get,
    path = "/admin/nodes",
    operation_id = "nodes",
    responses((status = 200, body = Vec<Node>, description = "All nodes by id, even evicted or removed ones.")),
)]
pub(crate) async fn list(LocalNode(state): LocalNode) -> Json<Vec<Node>> {
    state.peers.fetch_versions().await;
    let view = state.metadata.view();
    // Empty except on the leader, which tracks heartbeats.
    let unresponsive = state.metadata.silent_sessions();
    let stale = is_stale(&state);
    let present = state.metadata.present_nodes();
    let nodes = view.nodes().map(|node| {
        let mut response = describe(&state, &view, &present, node, stale);
        if unresponsive.iter().any(|entry| Some(entry.session) == node.session()) {
            response.state = NodeState::Unresponsive;
        }
        response
    });
    Json(nodes.collect())
}

/// Get a node
#[utoipa::path(
    get,
    path = "/admin/nodes/{node}",
    operation_id = "node",
    params(NodeParam),
    responses((status = 200, body = Node, description = "The node."), BadRequest, NotFound),
)]
pub(crate) async fn get(
    LocalNode(state): LocalNode,
    TargetNode(id): TargetNode,
) -> Result<Json<Node>, Problem> {
    let (view, ()) = tokio::join!(biased; latest_view(&state), state.peers.fetch_versions());
    let mut node =
        describe(&state, &view, &state.metadata.present_nodes(), find(&view, id)?, is_stale(&state));
    // Only the source of a transfer knows why it is blocked.
    if let Some(drain) = &mut node.drain
        && id != state.node
        && let Ok(blocked) = state.peers.blocked_transfers(id).await
    {
        drain.cannot_move.extend(blocked.into_iter().map(blocked_streams));
    }
    Ok(Json(node))
}

/// Change a node's slots, labels or draining
#[utoipa::path(
    post,
    path = "/admin/nodes/{node}",
    operation_id = "setNode",
    params(NodeParam),
    request_body = UpdateNodeRequest,
    responses((status = 200, body = Node, description = "The updated node."), NotFound, Conflict),
)]
pub(crate) async fn update(
    LocalNode(state): LocalNode,
    audit: Audit,
    TargetNode(id): TargetNode,
    Json(UpdateNodeRequest { slots, labels, draining }): Json<UpdateNodeRequest>,
) -> Result<Json<Node>, Problem> {
    if slots.is_none() && labels.is_none() && draining.is_none() {
        return Err(Problem::bad("nothing to change: set slots, labels or draining"));
    }
    let labels = labels.map(values::label_table).transpose().map_err(Problem::bad)?;
    find(&*latest_view(&state).await, id)?;
    propose(&state, Command::SetNode { node: id, slots, labels, draining }).await?;
    let mut view = state.metadata.view();
    if draining == Some(false) {
        audit.note("no longer draining");
        // Cancelling a drain also cancels its pending transfers.
        movement::cancel(&state.controller, view.leaving(id).collect()).await;
        view = state.metadata.view();
    }
    state.controller.movement.look(&view);
    Ok(Json(describe(&state, &view, &state.metadata.present_nodes(), find(&view, id)?, is_stale(&state))))
}

/// End a node's session
#[utoipa::path(
    delete,
    path = "/admin/nodes/{node}",
    operation_id = "evict",
    params(NodeParam, EvictQuery),
    responses(
        (status = 200, body = Eviction, description = "The session has ended."),
        BadRequest, NotFound, Conflict,
    ),
)]
pub(crate) async fn evict(
    LocalNode(state): LocalNode,
    TargetNode(id): TargetNode,
    Query(query): Query<EvictQuery>,
) -> Result<Json<Eviction>, Problem> {
    let view = latest_view(&state).await;
    let Some(session) = find(&view, id)?.session() else {
        return Err(Problem::conflict(format!("node {id} has no session: it is already evicted")));
    };
    if query.if_silent && state.peers.is_reachable(id).await {
        return Err(Problem::conflict(format!(
            "node {id} is alive: use `headwater drain {id}` to transfer its streams without downtime, or \
             `headwater evict {id} --force` to evict it anyway"
        )));
    }
    propose(&state, Command::Evict { session, silent: false }).await?;
    Ok(Json(Eviction { id: id.0, epoch: session.epoch.0, state: NodeState::Evicted }))
}

pub(super) fn find(view: &View, id: NodeId) -> Result<&model::Node, Problem> {
    view.node(id).ok_or_else(|| Problem::absent(format!("node {id} not found")))
}

fn describe(
    state: &AdminState,
    view: &View,
    present: &BTreeSet<NodeId>,
    node: &model::Node,
    stale: bool,
) -> Node {
    let assigned = view.assigned(node.id);
    Node {
        wal_store: node.session().and_then(|session| Some(view.wal_store(session)?.url.clone())),
        version: node.session().and_then(|session| state.peers.version(session)),
        id: node.id.0,
        epoch: node.highest.0,
        address: node.live.as_ref().map(|live| live.info.address.to_string()),
        named_addresses: view.addresses(node.id).cloned().unwrap_or_default(),
        slots: node.slots,
        own_slots: view.own_slots(node),
        own_labels: view.own_labels(node),
        labels: (*node.labels).clone(),
        draining: node.draining,
        set_aside: view.set_aside(node.id).map(set_aside::describe),
        state: match &node.live {
            None if view.is_removed(node.id) => NodeState::Removed,
            None => NodeState::Evicted,
            Some(live) if live.leaving => NodeState::Stopping,
            Some(_) if node.draining => NodeState::Draining,
            Some(_) => NodeState::Registered,
        },
        stale,
        departed: !present.contains(&node.id) && !view.is_removed(node.id),
        assigned: assigned.total(),
        placed: assigned.placed,
        opened: assigned.opened,
        load: view.reported(node.id).map(|report| Load {
            appends: report.load.appends,
            bytes: report.load.bytes,
            open: report.load.open,
            memory: report.load.memory,
            placed_since: report.placed_since,
        }),
        drain: node.empties().then(|| drain_progress(state, view, node.id)),
    }
}

fn drain_progress(state: &AdminState, view: &View, id: NodeId) -> Drain {
    let movement::Progress { moved, left: remaining } = state.controller.movement.progress(view, id);
    let mut blocked = vec![
        (
            "no other node accepts streams: add slots, undrain a node or start one".to_owned(),
            remaining.without_candidate,
        ),
        ("the WAL of an ended session of the node is not replayed yet".to_owned(), remaining.recovering),
    ];
    if id == state.node {
        blocked.extend(state.controller.movement.held());
    }
    Drain {
        done: remaining.left == 0,
        left: remaining.left,
        moved,
        moving: remaining.moving,
        recovering: remaining.recovering,
        cannot_move: blocked.into_iter().filter(|(_, streams)| *streams > 0).map(blocked_streams).collect(),
    }
}

fn blocked_streams((reason, streams): (String, u64)) -> BlockedStreams {
    BlockedStreams { reason, streams }
}
