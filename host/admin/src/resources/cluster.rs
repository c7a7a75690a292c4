//! Cluster status, and recovery from diverged metadata.

use crate::Problem;
use crate::body::Json;
use crate::diagnosis::is_stale;
use crate::extract::LocalNode;
use crate::openapi::{Conflict, NotFound};
use crate::policy_status::{policy_name, without_effect};
use crate::wal_stores::{self, NeededWalStore};
use headwater_node_admin_api::cluster::{
    Cluster, Consistency, KeepStateNode, KeepStateOutcome, KeepStateRequest, KeepStateResponse, PolicyStatus,
    StreamCounts, WalStoreUse,
};
use headwater_node_metadata::{Digest, NodeId, version};
use headwater_node_raft::{ConsistencyStatus, KeepError, KeepStateAction, Member};
use std::collections::BTreeSet;

/// Get the cluster status
#[utoipa::path(
    get,
    path = "/admin/cluster",
    operation_id = "cluster",
    responses((status = 200, body = Cluster, description = "This node's view of the cluster.")),
)]
pub(crate) async fn get(LocalNode(state): LocalNode) -> Json<Cluster> {
    let view = state.metadata.view();
    let status = state.metadata.status();
    let totals = view.totals();
    let digests = view.digests();
    let active = view.active_policy();
    let standing = match *state.metadata.standing().borrow() {
        ConsistencyStatus::Sound => Consistency::Consistent,
        ConsistencyStatus::Unsettled => Consistency::Unresolved,
        ConsistencyStatus::Apart => Consistency::Diverged,
    };

    Json(Cluster {
        cluster: status.cluster.to_string(),
        node: state.node.0,
        leader: status.leader.map(|leader| leader.node.0),
        quorum: status.quorum,
        stale: is_stale(&state),
        term: status.term,
        applied_index: view.index(),
        archived_index: Some(state.metadata.archived()),
        cluster_version: Some(view.version()),
        latest_version: Some(version::LATEST),
        state_digest: format!("{}{}", digests.fencing, digests.placement),
        fencing_digest: digests.fencing.to_string(),
        placement_digest: digests.placement.to_string(),
        standing,
        behind: status.behind.map(|stale| stale.to_string()),
        voters: node_ids(&status.voters),
        learners: node_ids(&status.learners),
        nodes: view.sessions().count() as u64,
        streams: StreamCounts {
            total: totals.total(),
            unplaced: totals.unplaced,
            placed: totals.placed,
            opened: totals.opened,
            closed: totals.released,
        },
        transfers: view.transfer_count() as u64,
        recoveries: view.unrecovered().map(|ended| ended.session.to_string()).collect(),
        policy: PolicyStatus {
            name: policy_name(&view, active.policy),
            digest: active.policy.to_string(),
            activated_index: active.index,
            routing: state.policies.active().unwrap_or(Digest::BUILTIN).to_string(),
            fallbacks: state.policies.counters().fallbacks(),
            without_effect: without_effect(&state, &view),
        },
        wal_stores: wal_stores::needed(&view).into_iter().map(describe_wal_store).collect(),
    })
}

fn describe_wal_store(store: NeededWalStore<'_>) -> WalStoreUse {
    let NeededWalStore { location, nodes, recoveries, retained } = store;
    WalStoreUse {
        url: location.url.clone(),
        nodes: nodes.iter().map(|node| node.0).collect(),
        recoveries,
        retained,
    }
}

/// Sorted and without duplicates.
fn node_ids(members: &[Member]) -> Vec<u64> {
    members.iter().map(|member| member.node.0).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Select the state to keep when nodes have diverged and no state has a majority
#[utoipa::path(
    post,
    path = "/admin/state",
    operation_id = "keepState",
    request_body = KeepStateRequest,
    responses(
        (status = 200, body = KeepStateResponse, description = "The outcome on each node."),
        NotFound, Conflict,
    ),
)]
pub(crate) async fn keep_state(
    LocalNode(state): LocalNode,
    Json(KeepStateRequest { keep }): Json<KeepStateRequest>,
) -> Result<Json<KeepStateResponse>, Problem> {
    let actions = state.metadata.keep_state(NodeId(keep)).await.map_err(|error| match error {
        KeepError::Settled => Problem::conflict(error.to_string()),
        KeepError::NoNode(_) => Problem::absent(error.to_string()),
        KeepError::Silent(..) => Problem::unavailable(error.to_string()),
    })?;
    let nodes = actions.into_iter().map(|(node, action)| KeepStateNode {
        id: node.0,
        does: match action {
            Some(KeepStateAction::GoesOn) => KeepStateOutcome::Continues,
            Some(KeepStateAction::Stops) => KeepStateOutcome::Stops,
            None => KeepStateOutcome::Unreachable,
        },
    });
    Ok(Json(KeepStateResponse { keep, nodes: nodes.collect() }))
}
