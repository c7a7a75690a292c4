//! Resolves and validates the settings of an activation, a shadow policy or a simulation.

use crate::policy_status::policy_name;
use crate::resources::policies::run_validation;
use crate::resources::shipped::update_hint;
use crate::{AdminState, Problem};
use headwater_node_admin_api::policies::{FailureMode, PolicySettings};
use headwater_node_metadata::decision::{Config, MAX_CONFIG, OnFailure, Settings};
use headwater_node_metadata::version::V23;
use headwater_node_metadata::{Digest, View};
use headwater_node_policy::CheckError;
use headwater_node_policy::report::Report;
use http::StatusCode;
use std::collections::BTreeSet;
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
        let is_configured = !config.is_empty() || self.on_failure == Some(FailureMode::Refuse);
        if is_configured && policy == Digest::BUILTIN {
            return Err(Problem::bad("the native rule takes no configuration and never fails"));
        }
        Ok(config)
    }

    /// Whether the request names the active policy and none of its settings.
    pub(crate) fn is_silent_on(self, view: &View, policy: Digest) -> bool {
        let Requested { config, on_failure, rollback_after } = self;
        policy == view.active_policy().policy
            && config.is_none()
            && on_failure.is_none()
            && rollback_after.is_none()
    }

    /// The limit of faults for an automatic rollback under these settings, or its default.
    pub(crate) fn fault_limit(
        self,
        view: &View,
        policy: Digest,
        settings: &Settings,
    ) -> Result<Option<u32>, Problem> {
        let falls_back = settings.on_failure == OnFailure::Fallback;
        match self.rollback_after {
            None if falls_back && is_update(view, policy) => Ok(view.fault_limit()),
            None | Some(0) => Ok(None),
            Some(_) if policy == Digest::BUILTIN => {
                Err(Problem::bad("`rollback_after` does not apply: the native rule never fails"))
            }
            Some(faults) if falls_back => Ok(Some(faults)),
            Some(_) => Err(Problem::bad(
                "automatic rollback is not allowed with `--on-failure refuse`, which is the default, because any \
                 client that makes the policy fail could lift its rules: replace `--rollback-after` with \
                 `--probation`, or pass `--on-failure fallback`",
            )),
        }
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
            None if can_refuse => OnFailure::Refuse,
            None if is_update(view, policy) && !view.policy_settings().fails_closed_by_default() => {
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

    check_version(state, policy, config).await?;

    let config = config.clone();
    let result = run_validation(state, move |policies, nodes, has_time| {
        policies.check_config(policy, &config, nodes, has_time)
    });
    result.await?.map_err(|error| match error {
        CheckError::Host(_) => Problem::unavailable(error.to_string()),
        _ => {
            let hint = update_hint(&state.metadata.view(), policy);
            Problem::new(StatusCode::UNPROCESSABLE_ENTITY, format!("{error}{hint}"))
        }
    })
}

/// Refuses rules that do not hold, unless they are active already. Any other fault is left to the validation.
async fn check_rules(state: &AdminState, policy: Digest, config: &Config) -> Result<(), Problem> {
    if config.is_empty() || state.metadata.view().policy_settings().config == *config {
        return Ok(());
    }

    let config = config.clone();
    let checked = run_validation(state, move |policies, _, _| {
        policies.report(policy, &config).unwrap_or_else(Report::failed).check()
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
        let report = policies.report(policy, &config).unwrap_or_else(Report::failed);
        // A stored configuration may have errors, which the policy may also list among its warnings.
        let is_new = |error: &&String| !warnings.iter().any(|warning| error.contains(warning));
        let errors = Vec::from_iter(report.errors.iter().filter(is_new).cloned());
        warnings.extend(errors);
        warnings.extend(report.warnings);
        warnings.extend(unknown_addresses(view, report.addresses));
        Some(warnings)
    });
    evaluation.await.ok().flatten().unwrap_or_default()
}

/// Warns about each of these named addresses that no node has.
fn unknown_addresses(view: &View, mut names: BTreeSet<String>) -> Vec<String> {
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

/// Refuses a configuration that reads stream labels while a node might run it without them.
async fn check_version(state: &AdminState, policy: Digest, config: &Config) -> Result<(), Problem> {
    let version = state.metadata.view().version();
    if version >= V23 {
        return Ok(());
    }

    let config = config.clone();
    let reads_labels = run_validation(state, move |policies, _, _| {
        policies.trial(policy, &config).is_ok_and(|trial| !trial.label_keys().is_empty())
    });
    if reads_labels.await? {
        return Err(Problem::conflict(format!(
            "a policy that reads stream labels requires cluster version {V23}, but the cluster is at {version}: \
             upgrade all nodes and run `headwater upgrade finalize`"
        )));
    }
    Ok(())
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
