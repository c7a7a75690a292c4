//! Rehearses the change of nodes and of the policy, and makes it in one request.

use super::cluster::{Cluster, strictest_mode};
use super::file::File;
use super::model::{Item, Policy};
use super::plan::{Change, Fields, LABEL, Plan};
use super::scalars::{Faults, Mode};
use super::value::Value;
use crate::client::AdminClient;
use crate::output::format::sanitize;
use crate::policy::wait_for_compilation;
use anyhow::{Result, bail, ensure};
use headwater_node_admin_api::nodes::Node;
use headwater_node_admin_api::policies::ActivateRequest;
use headwater_node_admin_api::rehearsal::{NodeChange, Rehearsal};
use headwater_node_env::Env;

/// The request for a plan, or `None` if no node and no policy changes. The cluster decides what it omits.
pub(super) fn request(plan: &Plan, cluster: &Cluster, file: &File, prune: bool) -> Option<ActivateRequest> {
    let active = &cluster.policies;
    let mut request = ActivateRequest {
        digest: active.active.clone(),
        // The command rehearses it in steps, to show its progress.
        check: Some(false),
        replaces: Some(active.settings.version),
        ..ActivateRequest::default()
    };

    for change in &plan.changes {
        if let Change { item: Item::Node(id), to: Some(to), .. } = change {
            request.nodes.push(node_change(*id, to));
        }
    }
    // A node of release 0.2.0 reports no flags, and takes no condition on nodes.
    if cluster.nodes.iter().any(|node| node.own_slots.is_some()) {
        let planned_on = |node: &Node| NodeChange {
            node: node.id,
            slots: Some(node.slots),
            labels: Some(node.labels.clone()),
        };
        request.replaces_nodes = cluster.nodes.iter().map(planned_on).collect();
    }

    if plan.changes_policy()
        && let Some(policy) = file.policy.clone()
    {
        request.digest = policy.digest.unwrap_or_default();
        request.config = policy.config;
        request.on_failure = policy.on_failure.map(|mode| mode.0);
        request.rollback_after = policy.rollback_after.map(|faults| faults.0);
        if prune {
            request.config.get_or_insert_default();
            request.rollback_after.get_or_insert(0);
        }
        if prune && request.digest == active.active {
            request.on_failure.get_or_insert(strictest_mode(active));
        }
    }
    if plan.changes_policy() || !request.nodes.is_empty() { Some(request) } else { None }
}

fn node_change(node: u64, fields: &Fields) -> NodeChange {
    let slots =
        if let Some(Value::Count(slots)) = fields.get("slots") { u32::try_from(*slots).ok() } else { None };
    let labels = fields
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(LABEL)?.into(), value.as_text()?.into())));
    NodeChange { node, slots, labels: Some(labels.collect()) }
}

/// Adds what the cluster has decided about the settings that the file omits, unless it just keeps them.
pub(super) fn complete(policy: &mut Policy, rehearsal: &Rehearsal) {
    policy.on_failure = rehearsal.on_failure.map(Mode);
    if rehearsal.config.as_deref() == Some("") {
        policy.config = Some(String::new());
    }
    if rehearsal.rollback_after == Some(0) {
        policy.rollback_after = Some(Faults(0));
    }
}

/// Fails if the cluster would ignore the requested failure mode, and so never match the file.
pub(super) fn check_mode(request: &ActivateRequest, rehearsal: &Rehearsal) -> Result<()> {
    let ignores_mode = request.on_failure.is_some() && request.on_failure != rehearsal.on_failure;
    ensure!(!ignores_mode, "`on-failure` does not apply to this policy, which never fails: remove it");
    Ok(())
}

/// Fails with a remedy unless the rehearsal allows the change.
pub(super) fn check(rehearsal: &Rehearsal, force: bool) -> Result<()> {
    if rehearsal.passed || force {
        return Ok(());
    }
    let only_lifts = rehearsal.regressions.iter().all(|regression| regression.kind.is_lift());
    ensure!(!only_lifts, "the file lifts rules: keep them, or pass --allow-looser");
    bail!("the rehearsal failed: correct the labels, the slots or the policy, or pass --force")
}

pub(super) async fn run(client: &AdminClient, env: &Env, request: &ActivateRequest) -> Result<()> {
    wait_for_compilation(client, env, &request.digest).await?;
    let body = client.submit("/admin/policies/activate", request).await?;
    if let Some(cause) = body["without_effect"].as_str() {
        note!("warning: {}", sanitize(cause));
    }
    Ok(())
}
