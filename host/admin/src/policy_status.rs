//! Explains to an operator why the active policy is not in effect.

use crate::AdminState;
use headwater_node_metadata::decision::OnFailure;
use headwater_node_metadata::{Audit, Digest, PolicyChange, View};
use headwater_node_policy::Policies;

/// A policy's display name.
pub(crate) fn policy_name(view: &View, digest: Digest) -> String {
    match view.policy(digest) {
        Some(policy) => policy.name.to_string(),
        None if digest == Digest::BUILTIN => "native".to_owned(),
        None => "unknown".to_owned(),
    }
}

/// A policy's name, version and digest prefix. Uploads often share the first two.
pub(crate) fn policy_label(view: &View, digest: Digest) -> String {
    match view.policy(digest) {
        Some(policy) => format!("{} {} ({:.12})", policy.name, policy.version, digest.to_string()),
        None => policy_name(view, digest),
    }
}

/// The rollback that restored the active policy, if its successor failed a probation.
pub(crate) fn failed_probation(view: &View) -> Option<&Audit> {
    let mut entries = view.audit().filter(|entry| entry.index == view.active_policy().index);
    entries.find(|entry| matches!(entry.change, PolicyChange::RolledBack(_)) && !entry.why.is_empty())
}

/// Why the active policy is not used for placement or routing, with the remedy. `None` if it is used for both.
pub(crate) fn without_effect(state: &AdminState, view: &View) -> Option<String> {
    policy_problem(&state.policies, view)
}

/// Like [`without_effect`], from the policy runtime alone.
pub(crate) fn policy_problem(policies: &Policies, view: &View) -> Option<String> {
    placement(policies, view).or_else(|| policies.routing_is_suspended().then(|| suspension_message(view)))
}

/// Like [`without_effect`], for placement only.
pub(crate) fn placement_problem(state: &AdminState, view: &View) -> Option<String> {
    placement(&state.policies, view)
}

fn placement(policies: &Policies, view: &View) -> Option<String> {
    let active = view.active_policy().policy;
    let name = policy_name(view, active);

    // The built-in component makes the same decisions as the fallback.
    if active.decides_natively() {
        None
    } else if let Some(error) = policies.activation_error(view) {
        let effect = match view.policy_settings().on_failure {
            OnFailure::Fallback => "the built-in rule is used",
            OnFailure::Refuse => "streams are refused",
        };
        Some(format!(
            "`{name}` cannot run in this version of headwater, so {effect}: rebuild, push and \
             activate it, or activate another policy ({error})"
        ))
    } else if view.asked_policy().is_none() {
        Some(format!(
            "the nodes do not run the same build of headwater, so the built-in rule places streams: `{name}` \
             resumes once all nodes run the same binary"
        ))
    } else if !policies.is_ready(active) {
        let routing = if view.policy_settings().may_reject_requests() {
            "requests wait"
        } else {
            "routing is unchanged"
        };
        Some(format!("`{name}` is not compiled on this node yet: placements are delayed and {routing}"))
    } else if view.active_policy().is_suspended() {
        Some(suspension_message(view))
    } else {
        None
    }
}

fn suspension_message(view: &View) -> String {
    let name = policy_name(view, view.active_policy().policy);
    format!(
        "`{name}` keeps failing or timing out, so it is suspended and the built-in rule is used between retries"
    )
}
