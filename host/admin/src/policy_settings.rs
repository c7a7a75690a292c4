//! Resolves and validates the settings of an activation, a shadow policy or a simulation.

use crate::metadata::latest_view;
use crate::policy_status::policy_name;
use crate::resources::policies::run_validation;
use crate::resources::shipped::update_hint;
use crate::{AdminState, Problem};
use headwater_node_admin_api::policies::{FailureMode, PolicySettings};
use headwater_node_metadata::decision::{Config, MAX_CONFIG, OnFailure, Settings};
use headwater_node_metadata::version::{V15, V16};
use headwater_node_metadata::{Digest, Placement, View};
use headwater_node_policy::{CheckError, Planner, rules, shipped};
use http::StatusCode;
use std::sync::Arc;

/// What a request says about a policy's settings.
#[derive(Clone, Copy, Default)]
pub(crate) struct Requested<'a> {
    pub config: Option<&'a str>,
    pub on_failure: Option<FailureMode>,
    pub rollback_after: Option<u32>,
}

impl Requested<'_> {
    /// The configuration, or its default.
    pub(crate) fn config(self, view: &View, policy: Digest) -> Result<Config, Problem> {
        if let Some(size) = self.config.map(str::len).filter(|size| *size > MAX_CONFIG) {
            let detail = format!("the configuration has {size} bytes, but the limit is {MAX_CONFIG}");
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
        }

        // An update must not lift constraints just because the request did not repeat them.
        let inherited = is_update(view, policy).then(|| view.policy_settings().config.clone());
        let config = self.config.map(Config::new).or(inherited).unwrap_or_default();
        if config != Config::default() || self.on_failure == Some(FailureMode::Refuse) {
            if policy == Digest::BUILTIN {
                return Err(Problem::bad("the native rule takes no configuration and never fails"));
            }
            require_finalized(view, "a policy configuration or `--on-failure refuse`")?;
        }
        Ok(config)
    }

    /// The limit of faults for an automatic rollback, or its default.
    pub(crate) fn fault_limit(self, view: &View, policy: Digest) -> Option<u32> {
        let is_inherited = is_update(view, policy) && self.on_failure != Some(FailureMode::Refuse);
        let active = view.policy(view.active_policy().policy).filter(|_| is_inherited);
        self.rollback_after.or_else(|| active?.fault_limit).filter(|faults| *faults > 0)
    }

    /// All settings of a policy that this node has compiled.
    pub(crate) fn settings(
        self,
        state: &AdminState,
        view: &View,
        policy: Digest,
    ) -> Result<Settings, Problem> {
        let can_refuse = state.policies.is_configurable(policy);
        let on_failure = match self.on_failure {
            Some(FailureMode::Fallback) => OnFailure::Fallback,
            Some(FailureMode::Refuse) => OnFailure::Refuse,
            None if self.fault_limit(view, policy).is_some() && can_refuse => OnFailure::Fallback,
            None if can_refuse => OnFailure::Refuse,
            None if is_update(view, policy) && !view.policy_settings().can_refuse => {
                view.policy_settings().on_failure
            }
            None => OnFailure::Fallback,
        };
        Ok(Settings { config: self.config(view, policy)?, on_failure, can_refuse }.for_policy(policy))
    }
}

fn is_update(view: &View, policy: Digest) -> bool {
    policy_name(view, policy) == policy_name(view, view.active_policy().policy)
}

/// Fails while the cluster may contain nodes that do not support `feature`.
pub(crate) fn require_finalized(view: &View, feature: &str) -> Result<(), Problem> {
    require_version(view, V15, feature)
}

pub(crate) fn require_version(view: &View, version: u32, feature: &str) -> Result<(), Problem> {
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
pub(crate) async fn prepare(
    state: &AdminState,
    view: &View,
    policy: Digest,
    requested: Requested<'_>,
) -> Result<Settings, Problem> {
    let config = requested.config(view, policy)?;
    if let Some(component) = view.policy(policy).map(|policy| policy.component.clone()) {
        let compile = run_validation(state, move |policies, _, _| policies.prepare(policy, component));
        compile.await?.map_err(|error| Problem::conflict(error.to_string()))?;
    }

    validate(state, policy, &config).await?;
    requested.settings(state, view, policy)
}

/// Tests a compiled policy with a configuration.
pub(crate) async fn validate(state: &AdminState, policy: Digest, config: &Config) -> Result<(), Problem> {
    if config.is_empty() && !state.policies.is_configurable(policy) {
        return Ok(());
    }
    check_rules(state, policy, config).await?;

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

/// Refuses rules that do not hold, unless they are active already. Any other fault is left to the validation.
async fn check_rules(state: &AdminState, policy: Digest, config: &Config) -> Result<(), Problem> {
    if config.is_empty() || state.metadata.view().policy_settings().config == *config {
        return Ok(());
    }

    let config = config.clone();
    let checked = run_validation(state, move |policies, _, _| match policies.trial(policy, &config) {
        Ok(trial) => rules::check(&trial, &config),
        Err(_) => Ok(()),
    });
    checked
        .await?
        .map_err(|error| Problem::new(StatusCode::UNPROCESSABLE_ENTITY, format!("invalid rules: {error}")))
}

/// A compiled policy's warnings about a configuration on the nodes that accept streams.
pub(crate) async fn warnings(
    state: &AdminState,
    view: &Arc<View>,
    policy: Digest,
    config: &Config,
) -> Vec<String> {
    if !state.policies.is_configurable(policy) {
        return Vec::new();
    }
    let policies = state.policies.clone();
    let config = config.clone();
    let evaluation = state.controller.evaluate(view, move |view, _| {
        let trial = policies.trial(policy, &config).ok()?;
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
pub(crate) fn describe(view: &View) -> PolicySettings {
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

pub(crate) fn failure_mode(on_failure: OnFailure) -> FailureMode {
    match on_failure {
        OnFailure::Fallback => FailureMode::Fallback,
        OnFailure::Refuse => FailureMode::Refuse,
    }
}
