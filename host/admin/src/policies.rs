//! Policies of a running cluster: push, list, activate, roll back, remove.
//!
//! A component is checked before it is proposed, and activated only when every registered node says
//! that it has compiled it. `node/peer.rs` asks them.

use super::change::{fresh, propose};
use super::{Body, Call, Problem, api, json_answer, json_with};
use crate::AdminState;
use headwater_metadata::{Command, Digest, NodeId, PolicyChange, View};
use headwater_policy::Refused;
use http::{Response, StatusCode};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::time::Duration;
use tokio::sync::Mutex;

/// How long an activation waits for nodes that still compile.
const COMPILE_PATIENCE: Duration = Duration::from_secs(20);
const MEANWHILE: &str = "another policy was activated at the same time";
const PAUSE: Duration = Duration::from_millis(100);
/// How long a component is tried before it is refused: the next one waits.
const TRIAL: Duration = Duration::from_secs(30);

/// Components are checked one after the other. Whoever waits for that holds no thread, since the store needs
/// those as well.
static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

/// `GET /admin/policies`.
pub async fn list(parts: &AdminState) -> Result<Response<Body>, Problem> {
    let ready = parts.peers.ready_policies().await;
    let view = parts.metadata.view();
    let policies: Vec<_> = view
        .policies()
        .map(|policy| {
            json!({
                "name": *policy.name,
                "digest": policy.digest.to_string(),
                "size": policy.component.len(),
                "version": *policy.version,
                "needs": { "labels": policy.needs.labels, "load": policy.needs.load },
                "put_index": policy.put_index,
                "ready_on": ready_on(&ready, policy.digest),
                "broken": parts.policies.broken(policy.digest).as_deref(),
                "faults": parts.policies.faults(policy.digest),
                "rollback_after": policy.fault_limit,
            })
        })
        .collect();
    let active = view.active_policy();
    let audit: Vec<_> = view
        .audit()
        .map(|change| {
            json!({
                "index": change.index,
                "at_ms": change.at_ms,
                "by": change.by.to_string(),
                "change": change_word(change.change),
                "faults": match change.change {
                    // Somebody wanted it.
                    PolicyChange::RolledBack(0) => None,
                    PolicyChange::RolledBack(faults) => Some(faults),
                    PolicyChange::Limited(faults) => faults.map(u64::from),
                    _ => None,
                },
                "digest": change.policy.to_string(),
                "name": *change.name,
                "why": Some(&*change.why).filter(|why| !why.is_empty()),
            })
        })
        .collect();
    Ok(json_answer(&json!({
        "active": active.policy.to_string(),
        "previous": active.previous().map(|digest| digest.to_string()),
        "shadow": active.shadow.map(|digest| digest.to_string()),
        "without_effect": api::without_effect(parts, &view),
        "policies": policies,
        "audit": audit,
    })))
}

fn change_word(change: PolicyChange) -> &'static str {
    match change {
        PolicyChange::Put => "put",
        PolicyChange::Refused => "refused",
        PolicyChange::Activated => "activated",
        PolicyChange::Removed => "removed",
        PolicyChange::Reset => "reset",
        PolicyChange::Limited(_) => "limited",
        PolicyChange::RolledBack(_) => "rolled-back",
        PolicyChange::ShadowBegun => "shadow-begun",
        PolicyChange::ShadowEnded => "shadow-ended",
    }
}

fn ready_on(ready: &headwater_node_peer::PerNode<BTreeSet<Digest>>, digest: Digest) -> Vec<NodeId> {
    let has = |ready: &Result<BTreeSet<Digest>, _>| ready.as_ref().is_ok_and(|all| all.contains(&digest));
    ready.iter().filter(|(_, all)| has(all)).map(|(node, _)| *node).collect()
}

/// `PUT /admin/policies/{name}`, with `?trusted=true` for a component that fuel does not bound.
pub async fn put(call: Call<'_>, name: &str, query: &str) -> Result<Response<Body>, Problem> {
    let (parts, name) = (call.parts, name.to_owned());
    if !is_name(&name) {
        return Err(Problem::bad(format!(
            "`{name}` is not a name of a policy: up to 64 letters, digits, dots, dashes and underscores, the first a \
             letter or a digit, and no digest"
        )));
    }
    let trusted = match query {
        "" | "trusted=false" => false,
        "trusted=true" => true,
        other => return Err(Problem::bad(format!("`{other}` is no query of this call: ?trusted=true is"))),
    };
    let component = call.body().await?;
    if !trusted && let Err(why) = headwater_policy::all_is_metered(&component) {
        return Err(refuse(parts, &name, &component, &why).await);
    }
    let nodes = parts.metadata.view().nodes().count();
    let (policies, turn) = (parts.policies.clone(), ONE_AT_A_TIME.lock().await);
    let clock = parts.env.clock.clone();
    let check = move || {
        let _turn = turn;
        // From when it is first asked: compiling has its own budget.
        let began = std::cell::OnceCell::new();
        let time = || {
            let now = clock.monotonic();
            now.saturating_sub(*began.get_or_init(|| now)) < TRIAL
        };
        (policies.check(&component, nodes, &time), component)
    };
    let (checked, component) = tokio::task::spawn_blocking(check)
        .await
        .map_err(|_| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "the check broke off"))?;
    let report = match checked {
        Ok(report) => report,
        Err(why) => return Err(refuse(parts, &name, &component, &why).await),
    };
    let digest = headwater_policy::digest_of(&component);
    let view = parts.metadata.view();
    let built_in = headwater_policy::builtin().0;
    if digest != built_in && view.policy_by_name(&name).is_some_and(|policy| policy.digest == built_in) {
        return Err(Problem::conflict(format!(
            "`{name}` is the policy inside the binary: push this one under another name"
        )));
    }
    let command = Command::PutPolicy {
        name: name.as_str().into(),
        version: report.description.version.as_str().into(),
        needs: report.description.needs,
        component,
    };
    propose(parts, command).await?;
    tracing::info!(%name, %digest, "policy pushed");
    Ok(json_with(
        StatusCode::CREATED,
        &json!({
            "digest": digest.to_string(),
            "name": name,
            "version": report.description.version,
            "summary": report.description.summary,
            "size": report.size,
        }),
    ))
}

/// Keeps in the audit trail that a component was not taken, unless that says nothing about it.
async fn refuse(parts: &AdminState, name: &str, component: &[u8], why: &Refused) -> Problem {
    if let Refused::Host(_) = why {
        return Problem::unavailable(why.to_string());
    }
    let (policy, mut why) = (headwater_policy::digest_of(component), why.to_string());
    // A component can have megabytes of names.
    why.truncate(why.floor_char_boundary(2000));
    let refuse = Command::RefusePolicy { name: name.into(), policy, why: why.as_str().into() };
    if let Err(error) = parts.metadata.propose(refuse).await {
        tracing::debug!(%error, "a refused policy is not in the audit trail");
    }
    Problem::new(StatusCode::UNPROCESSABLE_ENTITY, why)
}

fn is_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let reserved = matches!(name, "activate" | "rollback" | "shadow" | "native");
    // `..` is no part of a path for most clients.
    let begins = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    begins && name.len() <= 64 && name.chars().all(allowed) && !reserved && !is_digest(name)
}

fn is_digest(text: &str) -> bool {
    text.len() == 64 && text.chars().all(|c| c.is_ascii_hexdigit())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Activation {
    /// The digest, the beginning of it, or a name.
    digest: String,
    /// It is rolled back when it fails so often within a minute on any one node; absent: never.
    rollback_after: Option<NonZeroU32>,
}

/// `POST /admin/policies/activate`.
pub async fn activate(call: Call<'_>) -> Result<Response<Body>, Problem> {
    let parts = call.parts;
    let Activation { digest, rollback_after } = call.json().await?;
    let view = fresh(parts).await;
    headwater_env::fail_point!(&format!("policy.activate.{digest}"));
    let digest = resolve(&view, &digest)?;
    let since = view.active_policy().index;
    settled_everywhere(parts, digest, since).await?;
    ready_everywhere(parts, digest).await?;
    let faults = rollback_after.map(NonZeroU32::get);
    if digest != Digest::BUILTIN {
        // Also when the view has this limit: somebody may have changed it since.
        propose(parts, Command::LimitFaults { policy: digest, faults }).await?;
    } else if faults.is_some() {
        return Err(Problem::bad("the native rule never fails"));
    }
    let after = (digest != Digest::BUILTIN).then_some(since);
    switch(parts, digest, Command::ActivatePolicy { policy: digest, after }).await
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Return {
    /// The policy to leave: its digest, the beginning of it, or a name. Absent: the one that decides.
    digest: Option<String>,
}

/// `POST /admin/policies/rollback`. Of several at the same time one counts. Who names the policy to leave does not
/// leave another one, as after it was rolled back by itself.
pub async fn rollback(call: Call<'_>) -> Result<Response<Body>, Problem> {
    let parts = call.parts;
    let Return { digest: left } = call.json_or_default().await?;
    let view = fresh(parts).await;
    let active = view.active_policy().clone();
    if let Some(left) = left
        && !is_active(&view, &left)?
    {
        return Ok(decides(parts, active.policy));
    }
    let before =
        active.previous().ok_or_else(|| Problem::conflict("no policy was active before this one"))?;
    settled_everywhere(parts, before, active.index).await?;
    ready_everywhere(parts, before).await?;
    let back = Command::RollBackPolicy { policy: active.policy, index: active.index, faults: 0 };
    switch(parts, before, back).await
}

/// `DELETE /admin/policies/{digest}`.
pub async fn remove(parts: &AdminState, digest: &str) -> Result<Response<Body>, Problem> {
    let policy = resolve(&*fresh(parts).await, digest)?;
    propose(parts, Command::RemovePolicy { policy }).await?;
    Ok(json_answer(&json!({ "digest": policy.to_string(), "removed": true })))
}

/// Finds a policy by digest, by a beginning of it that names only one, or by its name.
pub fn resolve(view: &View, text: &str) -> Result<Digest, Problem> {
    if let Some(policy) = view.policy_by_name(text) {
        return Ok(policy.digest);
    }
    if text == "native" || text == Digest::BUILTIN.to_string() {
        return Ok(Digest::BUILTIN);
    }
    let begins = |digest: &Digest| text.len() >= 6 && digest.to_string().starts_with(text);
    let found: Vec<_> = view.policies().map(|policy| policy.digest).filter(begins).collect();
    match found.as_slice() {
        [one] => Ok(*one),
        [] => Err(Problem::absent(format!(
            "the cluster has no policy `{text}`. `native` is the built-in rule; `headwater policy push builtin \
             --name least-ratio` brings the component in the program back"
        ))),
        many => Err(Problem::conflict(format!("`{text}` is the beginning of {} digests", many.len()))),
    }
}

/// Whether somebody who says this means the policy that decides. A name that it shares with other versions does not
/// tell: it may have come back in the place of one of them.
fn is_active(view: &View, text: &str) -> Result<bool, Problem> {
    let active = view.active_policy().policy;
    let versions = view.policies().filter(|policy| &*policy.name == text).count();
    if versions > 1 && api::policy_name(view, active) == text {
        return Err(Problem::conflict(format!(
            "{versions} policies have the name `{text}`, and {active} decides: give the digest of the one to \
             leave, or the beginning of it"
        )));
    }
    Ok(resolve(view, text)? == active)
}

/// Lets a policy decide by this command, which every registered node has ready; answers when this node runs it.
async fn switch(parts: &AdminState, policy: Digest, command: Command) -> Result<Response<Body>, Problem> {
    propose(parts, command).await?;
    let started = parts.env.clock.monotonic();
    while parts.policies.active().unwrap_or(Digest::BUILTIN) != policy {
        if parts.metadata.view().active_policy().policy != policy {
            return Err(Problem::conflict(MEANWHILE));
        }
        if parts.env.clock.monotonic().saturating_sub(started) > COMPILE_PATIENCE {
            return Err(Problem::unavailable("activated, but this node does not route by it yet"));
        }
        parts.env.clock.sleep(PAUSE / 10).await;
    }
    let name = api::policy_name(&parts.metadata.view(), policy);
    tracing::info!(%name, %policy, "policy activated");
    Ok(decides(parts, policy))
}

/// Says that this policy decides.
fn decides(parts: &AdminState, policy: Digest) -> Response<Body> {
    let view = parts.metadata.view();
    json_answer(&json!({
        "digest": policy.to_string(),
        "name": api::policy_name(&view, policy),
        "activated_index": view.active_policy().index,
        "without_effect": api::without_effect(parts, &view),
    }))
}

/// Waits until a start of any node would ask only the policy that decides since this index. Who swaps faster than that
/// would leave the nodes with all of them to compile, should they start with another build.
async fn settled_everywhere(parts: &AdminState, next: Digest, since: u64) -> Result<(), Problem> {
    // The built-in rule needs no compiling, and is never held up.
    if next == Digest::BUILTIN {
        return Ok(());
    }
    let started = parts.env.clock.monotonic();
    loop {
        let settled = parts.peers.settled_since().await;
        if parts.metadata.view().active_policy().index != since {
            return Err(Problem::conflict(MEANWHILE));
        }
        let Some((node, _)) = settled.iter().find(|(_, there)| there.as_ref().ok() != Some(&since)) else {
            return Ok(());
        };
        if parts.env.clock.monotonic().saturating_sub(started) > COMPILE_PATIENCE {
            return Err(Problem::conflict(format!(
                "node {node} has not yet saved what the policy before decided, or does not answer: try again, or \
                 activate `native`, the built-in rule"
            )));
        }
        parts.env.clock.sleep(PAUSE / 4).await;
    }
}

pub(super) async fn ready_everywhere(parts: &AdminState, policy: Digest) -> Result<(), Problem> {
    if policy == Digest::BUILTIN {
        return Ok(());
    }
    if let Some(why) = parts.policies.broken(policy) {
        return Err(Problem::conflict(format!(
            "the policy cannot run on node {}, activate another one, or `native`, the built-in rule: {why}",
            parts.node
        )));
    }
    let started = parts.env.clock.monotonic();
    loop {
        let ready = parts.peers.ready_policies().await;
        let missing: Vec<_> = ready
            .iter()
            .filter(|(_, all)| !all.as_ref().is_ok_and(|all| all.contains(&policy)))
            .map(|(node, all)| match all {
                Ok(_) => format!("node {node} has not compiled it"),
                Err(_) => format!("node {node} does not answer"),
            })
            .collect();
        if missing.is_empty() {
            return Ok(());
        }
        if parts.env.clock.monotonic().saturating_sub(started) > COMPILE_PATIENCE {
            return Err(Problem::conflict(format!(
                "the policy is not ready on every registered node: {}",
                missing.join(", ")
            )));
        }
        parts.env.clock.sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_be_taken_for_digests_or_calls() {
        for name in ["least-ratio", "a", "v1.2_x"] {
            assert!(is_name(name), "{name}");
        }
        let digest = "0".repeat(64);
        for name in [
            "",
            ".",
            "..",
            "-a",
            "a b",
            "a/b",
            "activate",
            "rollback",
            "shadow",
            "native",
            &digest,
            &"x".repeat(65),
        ] {
            assert!(!is_name(name), "{name}");
        }
    }
}
