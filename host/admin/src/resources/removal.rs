//! Removes and readmits nodes.

use crate::body::Json;
use crate::extract::{LocalNode, Query, TargetNode};
use crate::metadata::{propose, wait_for_archive};
use crate::openapi::{BadRequest, Conflict, NodeParam, NotFound};
use crate::{AdminState, Problem};
use headwater_node_admin_api::removal::{Admission, AdmissionState, RemoveQuery};
use headwater_node_metadata::version::V15;
use headwater_node_metadata::{Command, NodeId, View};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for the leader to change the membership.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(15);

/// Remove a node
///
/// Starts a drain if the node has streams: repeat the request until the state is `removed`. The node then has
/// no vote, its process exits, and its id is rejected until it is readmitted.
#[utoipa::path(
    post,
    path = "/admin/nodes/{node}/remove",
    operation_id = "removeNode",
    params(NodeParam, RemoveQuery),
    responses(
        (status = 200, body = Admission, description = "The node is draining or removed."),
        BadRequest, NotFound, Conflict,
    ),
)]
pub(crate) async fn remove(
    LocalNode(state): LocalNode,
    TargetNode(id): TargetNode,
    Query(query): Query<RemoveQuery>,
) -> Result<Json<Admission>, Problem> {
    let view = view_with_node(&state, id).await?;
    if view.version() < V15 {
        let why = "cluster version 14 cannot remove nodes; start it, with an empty data directory if its own is lost";
        return Err(refusal(id, why));
    }
    if view.is_removed(id) {
        wait_for_archive(&state).await?;
    } else {
        state.metadata.check_removal(id).await.map_err(|why| refusal(id, why))?;
        let _demand = state.session_demand.wait_for_session(&state).await;
        if !query.force && !drain(&state, &view, id).await? {
            return Ok(Json(Admission { id: id.0, state: AdmissionState::Draining }));
        }
        propose(&state, Command::RemoveNode { node: id }).await?;
    }
    if state.env.timeout(MEMBERSHIP_TIMEOUT, state.metadata.wait_removed(id)).await.is_none() {
        return Err(Problem::unavailable(format!(
            "node {id} is being removed but is still a Raft member: leave it running, check that the other \
             voters are reachable, and retry"
        )));
    }
    Ok(Json(Admission { id: id.0, state: AdmissionState::Removed }))
}

/// Let a removed node join again
///
/// Has no effect on a node that is not removed.
#[utoipa::path(
    post,
    path = "/admin/nodes/{node}/readmit",
    operation_id = "readmitNode",
    params(NodeParam),
    responses(
        (status = 200, body = Admission, description = "The node may join."),
        BadRequest, NotFound, Conflict,
    ),
)]
pub(crate) async fn readmit(
    LocalNode(state): LocalNode,
    TargetNode(id): TargetNode,
) -> Result<Json<Admission>, Problem> {
    view_with_node(&state, id).await?;
    let _demand = state.session_demand.wait_for_session(&state).await;
    propose(&state, Command::ReadmitNode { node: id }).await?;
    Ok(Json(Admission { id: id.0, state: AdmissionState::Admitted }))
}

/// A linearizable read that fails unless the metadata or the Raft membership knows the node.
async fn view_with_node(state: &AdminState, id: NodeId) -> Result<Arc<View>, Problem> {
    state.metadata.barrier().await.map_err(|why| {
        Problem::unavailable(format!(
            "cannot change the membership without a quorum ({why}): start the missing voters, which \
             `headwater doctor` names"
        ))
    })?;
    let view = state.metadata.view();
    let status = state.metadata.status();
    let is_member = status.voters.iter().chain(&status.learners).any(|member| member.node == id);
    if !is_member && view.node(id).is_none() && !view.is_removed(id) {
        return Err(Problem::absent(format!("node {id} not found")));
    }
    Ok(view)
}

/// Starts draining the node. Returns true if it has nothing left to transfer.
async fn drain(state: &AdminState, view: &View, id: NodeId) -> Result<bool, Problem> {
    let Some(node) = view.node(id).filter(|node| node.live.is_some()) else { return Ok(true) };
    if !state.peers.is_reachable(id).await {
        return Err(refusal(id, "it is unreachable and cannot be drained; use --force if it is dead"));
    }
    let has_target = view.nodes().any(|other| other.id != id && other.takes_streams());
    if !has_target && view.assigned(id).total() > 0 {
        return Err(refusal(
            id,
            "no other node accepts its streams; add slots, undrain a node or use --force",
        ));
    }
    if !node.draining {
        propose(state, Command::SetNode { node: id, slots: None, labels: None, draining: Some(true) })
            .await?;
    }
    let view = state.metadata.view();
    state.controller.movement.look(&view);
    Ok(view.assigned(id).total() == 0)
}

fn refusal(id: NodeId, why: impl Display) -> Problem {
    Problem::conflict(format!("cannot remove node {id}: {why}"))
}
