//! Activates and rolls back policies. A policy is only activated once every registered node has compiled it.

use super::policies::resolve;
use crate::body::{Json, RawBody};
use crate::extract::LocalNode;
use crate::metadata::{latest_view, propose};
use crate::openapi::{Conflict, NotFound};
use crate::policy_status::{policy_name, without_effect};
use crate::{AdminState, Problem};
use headwater_metadata::{Command, Digest, View};
use headwater_node_api::policies::{ActivateRequest, ActivePolicy, RollbackRequest};
use std::num::NonZeroU32;
use std::time::Duration;

/// Applies to each step of an activation: snapshots, compilation and the local switch.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(25);
const COMPILATION_POLL_INTERVAL: Duration = Duration::from_millis(100);
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(10);
const CONCURRENT_ACTIVATION: &str = "another policy was activated at the same time";

/// Activate a policy
#[utoipa::path(
    post,
    path = "/admin/policies/activate",
    operation_id = "activatePolicy",
    request_body = ActivateRequest,
    responses(
        (status = 200, body = ActivePolicy, description = "This node is running the policy."),
        NotFound, Conflict,
    ),
)]
pub async fn activate(
    LocalNode(state): LocalNode,
    Json(request): Json<ActivateRequest>,
) -> Result<Json<ActivePolicy>, Problem> {
    let view = latest_view(&state).await;
    headwater_env::fail_point!(&format!("policy.activate.{}", request.digest));
    let policy = resolve(&view, &request.digest)?;
    let active_index = view.active_policy().index;
    wait_for_snapshots(&state, policy, active_index).await?;
    wait_for_compilation(&state, policy).await?;
    let faults = request.rollback_after.map(NonZeroU32::get);
    if policy != Digest::BUILTIN {
        // Proposed even if the view already has this limit, because the view may be stale.
        propose(&state, Command::LimitFaults { policy, faults }).await?;
    } else if faults.is_some() {
        return Err(Problem::bad("`rollback_after` does not apply: the native rule never fails"));
    }
    let after = (policy != Digest::BUILTIN).then_some(active_index);
    switch(&state, policy, Command::ActivatePolicy { policy, after }).await
}

/// Reactivate the previous policy
///
/// Each call goes back one more step, skipping policies that were rolled back.
#[utoipa::path(
    post,
    path = "/admin/policies/rollback",
    operation_id = "rollbackPolicy",
    request_body = Option<RollbackRequest>,
    responses(
        (status = 200, body = ActivePolicy, description = "The policy that is now active."),
        NotFound, Conflict,
    ),
)]
pub async fn rollback(LocalNode(state): LocalNode, body: RawBody) -> Result<Json<ActivePolicy>, Problem> {
    let request = if body.0.is_empty() { RollbackRequest::default() } else { body.json()? };
    let view = latest_view(&state).await;
    let active = view.active_policy();
    if let Some(reference) = request.digest
        && !is_active(&view, &reference)?
    {
        return Ok(Json(describe(&state, active.policy)));
    }
    let previous = active
        .previous()
        .ok_or_else(|| Problem::conflict("cannot roll back: no policy was active before this one"))?;
    wait_for_snapshots(&state, previous, active.index).await?;
    wait_for_compilation(&state, previous).await?;
    // The index makes concurrent rollbacks take effect only once.
    let command = Command::RollBackPolicy { policy: active.policy, index: active.index, faults: 0 };
    switch(&state, previous, command).await
}

/// Whether `reference` identifies the active policy. A name shared by several versions is ambiguous, because an
/// automatic rollback may already have replaced one with another.
fn is_active(view: &View, reference: &str) -> Result<bool, Problem> {
    let active = view.active_policy().policy;
    let versions = view.policies().filter(|policy| &*policy.name == reference).count();
    if versions > 1 && policy_name(view, active) == reference {
        return Err(Problem::conflict(format!(
            "{versions} policies have the name `{reference}`, and {active} is active: specify the digest or a \
             digest prefix of the one to roll back"
        )));
    }
    Ok(resolve(view, reference)? == active)
}

/// Proposes `command` and waits until this node routes with `policy`.
async fn switch(state: &AdminState, policy: Digest, command: Command) -> Result<Json<ActivePolicy>, Problem> {
    propose(state, command).await?;
    let deadline = state.env.clock.monotonic() + STEP_TIMEOUT;
    while state.policies.active().unwrap_or(Digest::BUILTIN) != policy {
        if state.metadata.view().active_policy().policy != policy {
            return Err(Problem::conflict(CONCURRENT_ACTIVATION));
        }
        if state.env.clock.monotonic() > deadline {
            return Err(Problem::unavailable(
                "policy activated, but timed out waiting for this node to route with it",
            ));
        }
        state.env.clock.sleep(SWITCH_POLL_INTERVAL).await;
    }
    let active = describe(state, policy);
    tracing::info!(name = %active.name, %policy, "policy activated");
    Ok(Json(active))
}

fn describe(state: &AdminState, policy: Digest) -> ActivePolicy {
    let view = state.metadata.view();
    ActivePolicy {
        digest: policy.to_string(),
        name: policy_name(&view, policy),
        activated_index: view.active_policy().index,
        without_effect: without_effect(state, &view),
    }
}

/// Waits until every node's snapshot covers the activation at `index`. Otherwise, after many quick activations, a
/// node that restarts with another build would have to compile all of those policies to replay its log.
async fn wait_for_snapshots(state: &AdminState, next: Digest, index: u64) -> Result<(), Problem> {
    // The built-in rule needs no compilation and must always be available.
    if next == Digest::BUILTIN {
        return Ok(());
    }
    let deadline = state.env.clock.monotonic() + STEP_TIMEOUT;
    loop {
        let covered = state.peers.settled_since().await;
        if state.metadata.view().active_policy().index != index {
            return Err(Problem::conflict(CONCURRENT_ACTIVATION));
        }
        let Some((node, _)) = covered.iter().find(|(_, result)| result.as_ref().ok() != Some(&index)) else {
            return Ok(());
        };
        if state.env.clock.monotonic() > deadline {
            return Err(Problem::conflict(format!(
                "node {node} is unreachable or has not taken a snapshot since the last activation: retry, or \
                 activate `native`, the built-in rule"
            )));
        }
        state.env.clock.sleep(SNAPSHOT_POLL_INTERVAL).await;
    }
}

/// Waits until every registered node has compiled `policy`.
pub async fn wait_for_compilation(state: &AdminState, policy: Digest) -> Result<(), Problem> {
    if policy == Digest::BUILTIN {
        return Ok(());
    }
    if let Some(error) = state.policies.broken(policy) {
        return Err(Problem::conflict(format!(
            "the policy cannot run on node {}: {error}; activate another policy or `native`, the built-in rule",
            state.node
        )));
    }
    let deadline = state.env.clock.monotonic() + STEP_TIMEOUT;
    loop {
        let compiled = state.peers.ready_policies().await;
        let pending: Vec<_> = compiled
            .iter()
            .filter_map(|(node, result)| match result {
                Ok(digests) if digests.contains(&policy) => None,
                Ok(_) => Some(format!("node {node} has not compiled it")),
                Err(_) => Some(format!("node {node} is unreachable")),
            })
            .collect();
        if pending.is_empty() {
            return Ok(());
        }
        if state.env.clock.monotonic() > deadline {
            return Err(Problem::conflict(format!(
                "the policy is not ready on every registered node: {}",
                pending.join(", ")
            )));
        }
        state.env.clock.sleep(COMPILATION_POLL_INTERVAL).await;
    }
}
