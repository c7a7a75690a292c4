//! Lists, pushes and removes policies. A component is validated before it is proposed.

use crate::audit::{Audit, Subject};
use crate::body::{Json, RawBody};
use crate::extract::{LocalNode, PathParam, Query};
use crate::metadata::{latest_view, propose};
use crate::openapi::{BadRequest, Conflict, NotFound, PolicyParam, Refused};
use crate::policy_room::{Upload, make_room};
use crate::policy_status::without_effect;
use crate::state::RouterState;
use crate::{AdminState, Problem, policy_settings};
use axum::extract::FromRequestParts;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use headwater_node_admin_api::policies::{
    AuditAction, AuditEntry, ComponentQuery, Policy, PolicyComponent, PolicyInputs, PolicyList, PushQuery,
    PushedPolicy, RemovedPolicy,
};
use headwater_node_metadata::decision::{Config, OnFailure};
use headwater_node_metadata::{Command, Digest, PolicyChange, View};
use headwater_node_policy::{CheckError, MAX_COMPONENT_BYTES, Policies, Report};
use http::StatusCode;
use http::request::Parts;
use std::cell::LazyCell;
use std::time::Duration;
use tokio::sync::Mutex;

/// Limits the test calls to a component, which block other pushes.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(30);
/// A validation error can quote megabytes of names from the component.
const MAX_REASON_BYTES: usize = 2000;
const MIN_DIGEST_PREFIX: usize = 6;

/// Serializes validation. It is async so that waiting requests hold no blocking thread, which the store also needs.
static VALIDATION_LOCK: Mutex<()> = Mutex::const_new(());

/// List policies and their audit log
#[utoipa::path(
    get,
    path = "/admin/policies",
    operation_id = "policies",
    responses((status = 200, body = PolicyList, description = "All policies.")),
)]
pub(crate) async fn list(LocalNode(state): LocalNode) -> Json<PolicyList> {
    let (compiled, faults) = tokio::join!(biased; state.peers.ready_policies(), state.peers.policy_faults());

    // Only one node sees a fault in a drain. A sum would count a failed placement once for every node.
    let most_faults = |policy: Digest| {
        let counts = faults.values().flatten().filter_map(|counts| counts.get(&policy).copied());
        counts.fold(state.policies.faults(policy), u64::max)
    };

    let view = state.metadata.view();
    let nodes = |policy: Digest, is_ready: bool| {
        let responses = compiled.iter().filter_map(|(node, result)| Some((node.0, result.as_ref().ok()?)));
        responses.filter(|(_, ready)| ready.contains(&policy) == is_ready).map(|(node, _)| node).collect()
    };
    let policies = view.policies().map(|policy| Policy {
        name: policy.name.to_string(),
        digest: policy.digest.to_string(),
        size: policy.component.len() as u64,
        version: policy.version.to_string(),
        needs: PolicyInputs { labels: policy.needs.labels, load: policy.needs.load },
        put_index: policy.put_index,
        ready_on: nodes(policy.digest, true),
        pending_on: nodes(policy.digest, false),
        broken: state.policies.broken(policy.digest).map(|error| error.to_string()),
        faults: most_faults(policy.digest),
        rollback_after: policy.fault_limit,
    });

    let active = view.active_policy();
    let previous = view.rollback_stack().pop().map(|(_, settings)| settings);
    Json(PolicyList {
        active: active.policy.to_string(),
        settings: policy_settings::describe(&view),
        previous: active.previous().map(|digest| digest.to_string()),
        previous_config: previous.as_ref().map(|it| it.config.text().to_owned()),
        previous_on_failure: previous.map(|it| policy_settings::failure_mode(it.on_failure)),
        shadow: active.shadow.map(|digest| digest.to_string()),
        shadow_config: active.shadow.map(|_| view.shadow_config().text().to_owned()),
        without_effect: without_effect(&state, &view),
        policies: policies.collect(),
        audit: audit_log(&view),
    })
}

fn audit_log(view: &View) -> Vec<AuditEntry> {
    let kept = kept_settings(view);
    let entries = view.audit_with_settings().map(|(entry, settings)| {
        let config = settings.and_then(|settings| settings.config);
        let (change, faults) = match entry.change {
            PolicyChange::Put => (AuditAction::Pushed, None),
            PolicyChange::Refused => (AuditAction::Rejected, None),
            PolicyChange::Activated => (AuditAction::Activated, None),
            PolicyChange::Removed => (AuditAction::Removed, None),
            PolicyChange::Reset => (AuditAction::Reset, None),
            PolicyChange::Limited(limit) => (AuditAction::Limited, limit.map(u64::from)),
            // Zero marks a rollback by an operator or on probation.
            PolicyChange::RolledBack(faults) => (AuditAction::RolledBack, (faults > 0).then_some(faults)),
            PolicyChange::ShadowBegun => (AuditAction::ShadowStarted, None),
            PolicyChange::ShadowEnded => (AuditAction::ShadowStopped, None),
        };
        AuditEntry {
            index: entry.index,
            at_ms: entry.at_ms,
            by: entry.by.to_string(),
            token: entry.added.author.as_ref().map(super::tokens::describe_author),
            change,
            faults,
            digest: entry.policy.to_string(),
            name: entry.name.to_string(),
            why: (!entry.why.is_empty()).then(|| entry.why.to_string()),
            on_failure: settings.and_then(|it| it.on_failure).map(policy_settings::failure_mode),
            config_digest: settings.map(|it| it.config.map(|digest| digest.to_string()).unwrap_or_default()),
            config_kept: kept
                .iter()
                .any(|kept| kept.policy == entry.policy && Some(kept.config.digest()) == config),
        }
    });
    entries.collect()
}

/// Get a policy's component and configuration
#[utoipa::path(
    get,
    path = "/admin/policies/{policy}/component",
    operation_id = "policyComponent",
    params(PolicyParam, ComponentQuery),
    responses(
        (status = 200, body = PolicyComponent, description = "The stored policy."),
        BadRequest, NotFound, Conflict,
    ),
)]
pub(crate) async fn component(
    LocalNode(state): LocalNode,
    PathParam(reference): PathParam,
    Query(query): Query<ComponentQuery>,
) -> Result<Json<PolicyComponent>, Problem> {
    let view = latest_view(&state).await;
    let policy = view
        .policy(resolve(&view, &reference)?)
        .ok_or_else(|| Problem::conflict("the native rule has no component: name a stored policy"))?;

    let mut kept = kept_settings(&view).into_iter().filter(|kept| kept.policy == policy.digest);
    let settings = match &query.config {
        None => kept.next(),
        Some(wanted) => Some(kept.find(|kept| kept.config.digest().to_string() == *wanted).ok_or_else(|| {
            Problem::absent(format!(
                "the cluster keeps no configuration `{wanted}` of `{}`: give a whole `config_digest` for which the \
                 audit log has `config_kept`",
                policy.name
            ))
        })?),
    };
    let (config, on_failure) = settings.map(|kept| (kept.config, kept.on_failure)).unwrap_or_default();

    Ok(Json(PolicyComponent {
        name: policy.name.to_string(),
        digest: policy.digest.to_string(),
        component: BASE64_STANDARD.encode(&policy.component),
        config: config.text().to_owned(),
        on_failure: on_failure.map(policy_settings::failure_mode),
    }))
}

/// The settings with which a stored policy runs or has run.
struct KeptSettings {
    policy: Digest,
    config: Config,
    /// `None` for the shadow.
    on_failure: Option<OnFailure>,
}

/// Those of the active policy, of the shadow, and of earlier activations.
fn kept_settings(view: &View) -> Vec<KeptSettings> {
    let mut kept = Vec::new();
    for (policy, settings) in view.kept_activations() {
        kept.push(KeptSettings { policy, config: settings.config, on_failure: Some(settings.on_failure) });
    }
    if let Some(policy) = view.active_policy().shadow {
        kept.insert(1, KeptSettings { policy, config: view.shadow_config().clone(), on_failure: None });
    }

    kept.retain(|kept| view.policy(kept.policy).is_some());
    kept
}

/// Push a policy
///
/// If there is no room, it removes the oldest versions with this name that are not in use.
#[utoipa::path(
    put,
    path = "/admin/policies/{policy}",
    operation_id = "putPolicy",
    params(PolicyParam, PushQuery),
    request_body(
        content = inline(serde_json::Value),
        content_type = "application/wasm",
        description = "A WebAssembly component that exports headwater:policy@0.2.0 or 0.3.0.",
    ),
    responses((status = 201, body = PushedPolicy, description = "The policy is stored."), Conflict, Refused),
)]
pub(crate) async fn push(
    LocalNode(state): LocalNode,
    audit: Audit,
    PolicyName(name): PolicyName,
    Query(query): Query<PushQuery>,
    body: Result<RawBody, Problem>,
) -> Result<(StatusCode, Json<PushedPolicy>), Problem> {
    let RawBody(component) = body.map_err(explain_size_limit)?;
    store(&state, &audit, name, component, &query).await
}

/// A component that exceeds the limit of a request body does not reach the validation.
fn explain_size_limit(problem: Problem) -> Problem {
    if problem.status() != StatusCode::PAYLOAD_TOO_LARGE {
        return problem;
    }
    let remedy = CheckError::SIZE_REMEDY;
    let detail = format!("the component exceeds the limit of {MAX_COMPONENT_BYTES} bytes. {remedy}");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
}

/// Validates a component and adds it to the metadata.
pub(crate) async fn store(
    state: &AdminState,
    audit: &Audit,
    name: String,
    component: Bytes,
    query: &PushQuery,
) -> Result<(StatusCode, Json<PushedPolicy>), Problem> {
    let Report { description, size, .. } = validate(state, &name, &component, query.trusted).await?;
    let digest = headwater_node_policy::digest_of(&component);
    audit.argument("digest", digest.to_string());

    let view = state.metadata.view();
    let replaces_default = view.policy_by_name(&name).is_some_and(|policy| policy.digest.is_default_policy());
    if replaces_default && !digest.is_default_policy() {
        return Err(Problem::conflict(format!(
            "`{name}` is the built-in policy: push this one under another name"
        )));
    }

    let upload = Upload { name: &name, digest, bytes: component.len() };
    let removed = if query.temporary { Vec::new() } else { make_room(state, upload).await? };
    let command = Command::PutPolicy {
        name: name.as_str().into(),
        version: description.version.as_str().into(),
        needs: description.needs,
        component,
    };
    propose(state, command).await?;

    let pushed = PushedPolicy {
        digest: digest.to_string(),
        name,
        version: description.version,
        summary: description.summary,
        size: size as u64,
        removed,
    };
    Ok((StatusCode::CREATED, Json(pushed)))
}

async fn validate(
    state: &AdminState,
    name: &str,
    component: &Bytes,
    trusted: bool,
) -> Result<Report, Problem> {
    if !trusted && let Err(error) = headwater_node_policy::all_is_metered(component) {
        return Err(reject(state, name, component, &error).await);
    }
    let bytes = component.clone();
    match run_validation(state, move |policies, nodes, has_time| {
        policies.check(&bytes, None, nodes, has_time)
    })
    .await?
    {
        Ok(checked) => Ok(checked),
        Err(error) => Err(reject(state, name, component, &error).await),
    }
}

/// Runs `check` on a blocking thread, with the cluster size and a deadline.
pub(crate) async fn run_validation<T: Send + 'static>(
    state: &AdminState,
    check: impl FnOnce(&Policies, usize, &dyn Fn() -> bool) -> T + Send + 'static,
) -> Result<T, Problem> {
    let nodes = state.metadata.view().sessions().count();
    let policies = state.policies.clone();
    let clock = state.env.clock.clone();
    let lock = VALIDATION_LOCK.lock().await;
    let task = state.env.spawn_blocking(move || {
        let _lock = lock;
        // Starts at the first call, because compilation has its own time limit.
        let deadline = LazyCell::new(|| clock.monotonic() + VALIDATION_TIMEOUT);
        check(&policies, nodes, &|| clock.monotonic() < *deadline)
    });
    task.await.map_err(|_| Problem::internal("policy validation task failed"))
}

/// Records a failed validation in the audit log, unless the host was at fault.
async fn reject(state: &AdminState, name: &str, component: &[u8], error: &CheckError) -> Problem {
    let mut reason = error.to_string();
    if let CheckError::Host(_) = error {
        return Problem::unavailable(reason);
    }
    reason.truncate(reason.floor_char_boundary(MAX_REASON_BYTES));
    let policy = headwater_node_policy::digest_of(component);
    let command = Command::RefusePolicy { name: name.into(), policy, why: reason.as_str().into() };
    if let Err(error) = state.metadata.propose(crate::audit::authored(command)).await {
        tracing::debug!(%error, "failed to record rejected policy in the audit log");
    }
    Problem::new(StatusCode::UNPROCESSABLE_ENTITY, reason)
}

/// Remove a policy
#[utoipa::path(
    delete,
    path = "/admin/policies/{policy}",
    operation_id = "removePolicy",
    params(PolicyParam),
    responses(
        (status = 200, body = RemovedPolicy, description = "The policy was removed."),
        NotFound, Conflict,
    ),
)]
pub(crate) async fn remove(
    LocalNode(state): LocalNode,
    audit: Audit,
    PathParam(reference): PathParam,
) -> Result<Json<RemovedPolicy>, Problem> {
    let policy = resolve(&*latest_view(&state).await, &reference)?;
    audit.subject(Subject::PolicyName(reference));
    audit.argument("digest", policy.to_string());

    propose(&state, Command::RemovePolicy { policy }).await?;
    Ok(Json(RemovedPolicy { digest: policy.to_string(), removed: true }))
}

/// Looks up a policy by name, digest or unique digest prefix.
pub(crate) fn resolve(view: &View, reference: &str) -> Result<Digest, Problem> {
    if let Some(policy) = view.policy_by_name(reference) {
        return Ok(policy.digest);
    }
    if reference == "native" || reference == Digest::BUILTIN.to_string() {
        return Ok(Digest::BUILTIN);
    }

    let has_prefix =
        |digest: &Digest| reference.len() >= MIN_DIGEST_PREFIX && digest.to_string().starts_with(reference);
    let matches: Vec<_> = view.policies().map(|policy| policy.digest).filter(has_prefix).collect();
    match matches.as_slice() {
        [digest] => Ok(*digest),
        [] if headwater_node_policy::shipped::get(reference).is_some() => Err(Problem::absent(format!(
            "the cluster has no policy `{reference}`: add it with `headwater policy push builtin:{reference} \
             --name {reference}`"
        ))),
        [] => Err(Problem::absent(format!(
            "the cluster has no policy `{reference}`: `headwater policy list` shows its policies. Give a name, or \
             at least {MIN_DIGEST_PREFIX} digits of a digest"
        ))),
        many => Err(Problem::conflict(format!(
            "ambiguous prefix `{reference}`: it matches {} digests",
            many.len()
        ))),
    }
}

/// A valid name for a new policy. It is an extractor so that a bad name is rejected before the upload.
pub(crate) struct PolicyName(String);

impl FromRequestParts<RouterState> for PolicyName {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &RouterState) -> Result<Self, Problem> {
        let PathParam(name) = PathParam::from_request_parts(parts, state).await?;
        check_policy_name(&name).map_err(Problem::bad)?;
        Audit::of(&parts.extensions).unwrap_or_default().subject(Subject::PolicyName(name.clone()));
        Ok(Self(name))
    }
}

/// Checks the name under which a policy is to be stored.
pub fn check_policy_name(name: &str) -> Result<(), String> {
    is_valid_name(name).then_some(()).ok_or_else(|| {
        format!(
            "invalid policy name `{name}`: use up to 64 letters, digits, dots, dashes and underscores, starting \
             with a letter or digit; digests and `native` are reserved"
        )
    })
}

fn is_valid_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let is_digest = name.len() == 64 && name.chars().all(|c| c.is_ascii_hexdigit());
    let reserved = is_digest || matches!(name, "activate" | "rollback" | "shadow" | "native");
    // Excludes `..`, which most clients remove from a path.
    let valid_start = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    valid_start && name.len() <= 64 && name.chars().all(allowed) && !reserved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_collide_with_digests_or_routes() {
        for name in ["least-ratio", "a", "v1.2_x"] {
            assert!(is_valid_name(name), "{name}");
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
            assert!(!is_valid_name(name), "{name}");
        }
    }
}
