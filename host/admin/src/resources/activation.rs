//! Activates and rolls back policies.
//!
//! Another policy is only activated once every registered node has compiled it. Returning to the previous policy or
//! reconfiguring the active one is a repair, and waits for no other node.

use super::policies::resolve;
use super::rehearsal::{self, Criteria, Scope};
use super::{lifted, placement_change};
use crate::audit::{Audit, Subject};
use crate::body::{Json, RawBody};
use crate::extract::LocalNode;
use crate::metadata::{latest_view, propose};
use crate::openapi::{Conflict, NotFound, Refused};
use crate::policy_settings::Requested;
use crate::policy_status::{failed_probation, policy_label, policy_name, without_effect};
use crate::{AdminState, Problem, policy_settings};
use headwater_node_admin_api::policies::{self, ActivateRequest, ActivePolicy, RollbackRequest};
use headwater_node_metadata::decision::Settings;
use headwater_node_metadata::{Command, Digest, PlacementChange, Rejection, View};
use std::time::Duration;

/// Applies to each step of an activation: snapshots, compilation and the local switch.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(25);
const COMPILATION_POLL_INTERVAL: Duration = Duration::from_millis(100);
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(10);
const CONCURRENT_ACTIVATION: &str = "another policy was activated at the same time";

/// Activate a policy
///
/// The change is rehearsed first, unless `check` is false. Nodes can change in the same step.
#[utoipa::path(
    post,
    path = "/admin/policies/activate",
    operation_id = "activatePolicy",
    request_body = ActivateRequest,
    responses(
        (status = 200, body = ActivePolicy, description = "This node is running the policy."),
        NotFound, Conflict, Refused,
    ),
)]
pub(crate) async fn activate(
    LocalNode(state): LocalNode,
    audit: Audit,
    Json(request): Json<ActivateRequest>,
) -> Result<Json<ActivePolicy>, Problem> {
    let view = latest_view(&state).await;
    headwater_node_env::fail_point!(&format!("policy.activate.{}", request.digest));
    let policy = resolve(&view, &request.digest)?;
    audit.subject(Subject::policy(&view, policy));

    let is_way_out = policy == Digest::BUILTIN && request.nodes.is_empty();
    let is_rehearsed = request.check.unwrap_or(!is_way_out) || request.survive.is_some();
    let change = prepare(&state, &view, policy, &request, is_rehearsed).await?;
    let PlacementChange { settings, nodes, .. } = &change;

    // A request that is repeated has outdated its basis itself.
    let is_repeat = view.is_result_of(&change);
    if !is_repeat {
        placement_change::check_basis(&view, &change.basis)?;
    }
    if is_rehearsed && (!is_repeat || request.survive.is_some()) {
        let criteria = Criteria { survive: request.survive, allow_looser: request.allow_looser };
        rehearsal::check(&state, policy, settings, &Scope::Policy(criteria, nodes.clone())).await?;
    }

    // Proposed even if the view already has the result, because the view may be stale.
    let mut commands = if is_way_out && change.basis.nodes.is_empty() {
        vec![view.activate_command(policy, Settings::default(), request.replaces, None)]
    } else {
        placement_change::commands(&view, &change)
    };
    let confirms = view.is_active(policy, settings) && nodes.is_empty() && change.probation.is_none();
    if confirms && view.probation().is_some() {
        commands.push(Command::EndProbation { index: view.active_policy().index, failure: None });
    }
    for command in commands {
        propose(&state, command).await.map_err(|problem| explain(&state, &change, problem))?;
    }

    let mut response = wait_for_switch(&state, policy, settings).await?;
    response.0.warnings =
        policy_settings::warnings(&state, &state.metadata.view(), policy, &settings.config).await;
    for warning in &response.0.warnings {
        tracing::warn!(%policy, %warning, "the active policy warns about its configuration");
    }
    if policy == Digest::BUILTIN {
        lifted::report(&state, &view, &mut response.0).await;
    }
    Ok(response)
}

/// Validates a request and completes its settings, once the nodes are ready for the policy.
async fn prepare(
    state: &AdminState,
    view: &View,
    policy: Digest,
    request: &ActivateRequest,
    is_rehearsed: bool,
) -> Result<PlacementChange, Problem> {
    let ActivateRequest { on_failure, rollback_after, .. } = *request;
    let requested = Requested { config: request.config.as_deref(), on_failure, rollback_after };
    let config = requested.config(view, policy)?;
    let probation = request.probation.as_deref().map(|text| probation(policy, text)).transpose()?;
    let nodes = placement_change::requested_nodes(view, &request.nodes)?;

    let active = view.active_policy();
    let (settings, fault_limit) = if !nodes.is_empty() && requested.is_silent_on(view, policy) {
        (view.policy_settings().clone(), view.fault_limit())
    } else {
        if policy == active.policy {
            wait_for_this_node(state, policy, active.index).await?;
        } else {
            wait_for_snapshots(state, policy, active.index).await?;
            wait_for_compilation(state, policy).await?;
        }

        let settings = requested.settings(state, view, policy)?;
        let fault_limit = requested.fault_limit(view, policy, &settings)?;
        policy_settings::validate(state, policy, &config).await?;
        (settings, fault_limit)
    };
    placement_change::check_single_step(view, policy, &settings, fault_limit, &nodes)?;

    let rehearsed_nodes = if is_rehearsed { placement_change::active_nodes(view) } else { Vec::new() };
    let expected_nodes = [rehearsed_nodes, request.replaces_nodes.clone()].concat();
    let basis = placement_change::basis(view, request.replaces, expected_nodes);
    Ok(PlacementChange { basis, policy, settings, fault_limit, probation, nodes })
}

/// Names what has changed, if that is why a proposal was rejected.
fn explain(state: &AdminState, change: &PlacementChange, problem: Problem) -> Problem {
    if problem.rejection() != Some(&Rejection::StaleDecision) {
        return problem;
    }
    placement_change::check_basis(&state.metadata.view(), &change.basis).err().unwrap_or(problem)
}

fn probation(policy: Digest, text: &str) -> Result<Duration, Problem> {
    let period = policies::probation(text).map_err(Problem::bad)?;
    if policy == Digest::BUILTIN {
        return Err(Problem::bad("`probation` does not apply: the native rule never fails"));
    }
    Ok(period)
}

/// Reactivate the previous policy with its settings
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
pub(crate) async fn rollback(
    LocalNode(state): LocalNode,
    audit: Audit,
    body: RawBody,
) -> Result<Json<ActivePolicy>, Problem> {
    let request = if body.0.is_empty() { RollbackRequest::default() } else { body.json()? };
    let view = latest_view(&state).await;
    let active = view.active_policy();
    placement_change::check_basis(&view, &placement_change::basis(&view, request.replaces, Vec::new()))?;
    if let Some(reference) = request.digest
        && !is_active(&view, &reference)?
    {
        audit.subject(Subject::policy(&view, active.policy));
        audit.note("already active");
        return Ok(Json(describe(&state, active.policy)));
    }
    let (previous, settings) = view
        .rollback_stack()
        .pop()
        .ok_or_else(|| Problem::conflict("cannot roll back: no policy was active before this one"))?;
    audit.subject(Subject::policy(&view, previous));

    wait_for_this_node(&state, previous, active.index).await?;
    // The index makes concurrent rollbacks take effect only once.
    let command = Command::RollBackPolicy { policy: active.policy, index: active.index, faults: 0 };
    propose(&state, command).await?;
    let mut response = wait_for_switch(&state, previous, &settings).await?;
    lifted::report(&state, &view, &mut response.0).await;
    Ok(response)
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
    let is_active = resolve(view, reference)? == active;
    if is_active && failed_probation(view).is_some_and(|entry| entry.policy == active) {
        return Err(Problem::conflict(
            "this policy failed its probation and is already back at its previous settings: to go back one more \
             step, roll back without naming a policy",
        ));
    }
    Ok(is_active)
}

/// Waits until this node routes with `policy`.
async fn wait_for_switch(
    state: &AdminState,
    policy: Digest,
    settings: &Settings,
) -> Result<Json<ActivePolicy>, Problem> {
    let deadline = state.env.clock.monotonic() + STEP_TIMEOUT;
    loop {
        let view = state.metadata.view();
        if !view.is_active(policy, settings) {
            let cause = failed_probation(&view).filter(|entry| entry.policy == policy);
            let cause = cause.map_or(CONCURRENT_ACTIVATION.to_owned(), |it| {
                format!("the policy was rolled back: {}", it.why)
            });
            return Err(Problem::conflict(format!("{cause}; {} is active", active_label(state))));
        }

        // The response explains why a policy cannot route.
        if state.policies.routes_with(&view) || state.policies.cannot_route(&view) {
            break;
        }
        if state.env.clock.monotonic() > deadline {
            return Err(Problem::unavailable(
                "policy activated, but timed out waiting for this node to route with it",
            ));
        }
        state.env.clock.sleep(SWITCH_POLL_INTERVAL).await;
    }

    Ok(Json(describe(state, policy)))
}

fn active_label(state: &AdminState) -> String {
    let view = state.metadata.view();
    policy_label(&view, view.active_policy().policy)
}

fn describe(state: &AdminState, policy: Digest) -> ActivePolicy {
    let view = state.metadata.view();
    ActivePolicy {
        digest: policy.to_string(),
        name: policy_name(&view, policy),
        version: view.policy(policy).map(|policy| policy.version.to_string()),
        activated_index: view.active_policy().index,
        settings: policy_settings::describe(&view),
        without_effect: without_effect(state, &view),
        warnings: Vec::new(),
        lifted: Vec::new(),
    }
}

/// Waits until this node has compiled `next` and its snapshot covers the activation at `index`.
async fn wait_for_this_node(state: &AdminState, next: Digest, index: u64) -> Result<(), Problem> {
    if next == Digest::BUILTIN {
        return Ok(());
    }
    let deadline = state.env.clock.monotonic() + STEP_TIMEOUT;
    loop {
        check_not_broken(state, next)?;
        if state.metadata.view().active_policy().index != index {
            return Err(Problem::conflict(CONCURRENT_ACTIVATION));
        }
        let pending = if !state.policies.is_ready(next) {
            "compiled the policy"
        } else if state.metadata.settled_since() != Some(index) {
            "taken a snapshot since the last activation"
        } else {
            return Ok(());
        };
        if state.env.clock.monotonic() > deadline {
            return Err(Problem::conflict(format!(
                "node {} has not {pending}: retry on another node, or activate `native`, the built-in rule",
                state.node
            )));
        }
        state.env.clock.sleep(SNAPSHOT_POLL_INTERVAL).await;
    }
}

fn check_not_broken(state: &AdminState, policy: Digest) -> Result<(), Problem> {
    let Some(error) = state.policies.broken(policy) else { return Ok(()) };
    Err(Problem::conflict(format!(
        "the policy cannot run on node {}: {error}; activate another policy or `native`, the built-in rule",
        state.node
    )))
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
pub(crate) async fn wait_for_compilation(state: &AdminState, policy: Digest) -> Result<(), Problem> {
    if policy == Digest::BUILTIN {
        return Ok(());
    }
    check_not_broken(state, policy)?;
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
                "the policy is not ready on every registered node: {}; {} is still active",
                pending.join(", "),
                active_label(state)
            )));
        }
        state.env.clock.sleep(COMPILATION_POLL_INTERVAL).await;
    }
}
