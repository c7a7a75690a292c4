//! Resolves and validates the settings of an activation, a shadow policy or a simulation.

use crate::metadata::latest_view;
use crate::policy_status::policy_name;
use crate::resources::policies::run_validation;
use crate::resources::shipped::update_hint;
use crate::{AdminState, Problem};
use headwater_metadata::decision::{Config, MAX_CONFIG, OnFailure, Settings};
use headwater_metadata::version::{V15, V16};
use headwater_metadata::{Digest, Placement, View};
use headwater_node_api::policies::{FailureMode, PolicySettings};
use headwater_policy::{CheckError, Planner, rules, shipped};
use http::StatusCode;

/// Combines the requested settings with their defaults. The caller sets `can_refuse`.
pub fn requested(
    view: &View,
    policy: Digest,
    config: Option<&str>,
    on_failure: Option<FailureMode>,
) -> Result<Settings, Problem> {
    if let Some(size) = config.map(str::len).filter(|size| *size > MAX_CONFIG) {
        let detail = format!("the configuration has {size} bytes, but the limit is {MAX_CONFIG}");
        return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
    }
    // An update must not lift constraints just because the request did not repeat them.
    let defaults = if is_update(view, policy) { view.policy_settings().clone() } else { Settings::default() };
    let on_failure = match on_failure {
        Some(FailureMode::Fallback) => OnFailure::Fallback,
        Some(FailureMode::Refuse) => OnFailure::Refuse,
        None => defaults.on_failure,
    };
    let settings =
        Settings { config: config.map_or(defaults.config, Config::new), on_failure, can_refuse: false };
    if settings != Settings::default() {
        if policy == Digest::BUILTIN {
            return Err(Problem::bad("the native rule takes no configuration and never fails"));
        }
        require_finalized(view, "a policy configuration or `--on-failure refuse`")?;
    }
    Ok(settings)
}

/// Combines the requested `rollback_after` with its default.
pub fn fault_limit(view: &View, policy: Digest, settings: &Settings, requested: Option<u32>) -> Option<u32> {
    let is_inherited = is_update(view, policy) && settings.on_failure == OnFailure::Fallback;
    let active = view.policy(view.active_policy().policy).filter(|_| is_inherited);
    requested.or_else(|| active?.fault_limit).filter(|faults| *faults > 0)
}

fn is_update(view: &View, policy: Digest) -> bool {
    policy_name(view, policy) == policy_name(view, view.active_policy().policy)
}

/// Fails while the cluster may contain nodes that do not support `feature`.
pub fn require_finalized(view: &View, feature: &str) -> Result<(), Problem> {
    require_version(view, V15, feature)
}

pub fn require_version(view: &View, version: u32, feature: &str) -> Result<(), Problem> {
    if view.version() < version {
        return Err(Problem::conflict(format!(
            "{feature} requires cluster version {version}, but the cluster is at {}: upgrade all nodes and run \
             `headwater upgrade finalize`",
            view.version()
        )));
    }
    Ok(())
}

/// Compiles a policy on this node and completes its settings, to try it without activating it.
pub async fn prepare(
    state: &AdminState,
    view: &View,
    policy: Digest,
    settings: Settings,
) -> Result<Settings, Problem> {
    if let Some(component) = view.policy(policy).map(|policy| policy.component.clone()) {
        let compile = run_validation(state, move |policies, _, _| policies.prepare(policy, component));
        compile.await?.map_err(|error| Problem::conflict(error.to_string()))?;
    }
    validate(state, policy, &settings.config).await?;
    Ok(Settings { can_refuse: state.policies.is_configurable(policy), ..settings })
}

/// Tests a compiled policy with a configuration.
pub async fn validate(state: &AdminState, policy: Digest, config: &Config) -> Result<(), Problem> {
    if config.is_empty() && !state.policies.is_configurable(policy) {
        return Ok(());
    }
    let config = config.clone();
    let result = run_validation(state, move |policies, nodes, has_time| {
        let checked = policies.check_config(policy, &config, nodes, has_time);
        checked.map(|()| Planner(policies).inputs(policy, &config))
    });
    let inputs = result.await?.map_err(|error| match error {
        CheckError::Host(_) => Problem::unavailable(error.to_string()),
        _ => {
            let hint = update_hint(&state.metadata.view(), policy);
            Problem::new(StatusCode::UNPROCESSABLE_ENTITY, format!("{error}{hint}"))
        }
    })?;
    if inputs.any() {
        let feature =
            if inputs.groups { "a policy that keeps streams together" } else { "a policy that uses traffic" };
        require_version(&*latest_view(state).await, V16, feature)?;
    }
    Ok(())
}

/// A compiled policy's warnings about a configuration on the nodes that accept streams.
pub async fn warnings(state: &AdminState, policy: Digest, config: &Config) -> Vec<String> {
    if !state.policies.is_configurable(policy) {
        return Vec::new();
    }
    let view = state.metadata.view();
    let policies = state.policies.clone();
    let config = config.clone();
    let evaluation = state.controller.evaluate(&view, move |view, _| {
        let trial = policies.trial_configured(policy, &config).ok()?;
        let mut warnings = trial.warnings(&view.candidates(trial.description().needs));
        if trial.description().name == "rules" {
            warnings.extend(rules::hidden_routes(&trial, &config));
            warnings.extend(unknown_addresses(view, &config));
        }
        Some(warnings)
    });
    evaluation.await.ok().flatten().unwrap_or_default()
}

/// Warns about each named address in a configuration of `rules` that no node has.
fn unknown_addresses(view: &View, config: &Config) -> Vec<String> {
    let mut names = shipped::addresses_in_rules(config.text());
    for addresses in view.registered_nodes().filter_map(|node| view.addresses(node.id)) {
        names.retain(|name| !addresses.contains_key(name));
    }
    let warning = |name| {
        format!(
            "a route redirects to the address {name:?}, which no node has, so its requests are forwarded; \
             see --advertise-named"
        )
    };
    names.into_iter().map(warning).collect()
}

/// The settings of the active policy.
pub fn describe(view: &View) -> PolicySettings {
    let settings = view.policy_settings();
    PolicySettings {
        enforced: view.is_enforced(),
        probation_until_ms: view
            .probation()
            .map(|it| it.since_ms.saturating_add(it.period.as_millis() as u64)),
        version: view.active_policy().index,
        config: settings.config.text().to_owned(),
        on_failure: failure_mode(settings.on_failure),
    }
}

pub fn failure_mode(on_failure: OnFailure) -> FailureMode {
    match on_failure {
        OnFailure::Fallback => FailureMode::Fallback,
        OnFailure::Refuse => FailureMode::Refuse,
    }
}
