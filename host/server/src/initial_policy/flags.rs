//! The flags that choose a new cluster's policy, and the validation of their files.

use crate::policy_source::{Kind, Source};
use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use clap::Args;
use headwater_node_admin::check_policy_name;
use headwater_node_admin_api::policies::FailureMode;
use headwater_node_env::Env;
use headwater_node_metadata::decision::{Config, OnFailure, Settings};
use headwater_node_metadata::{Command, Digest};
use headwater_node_policy::{Policies, Trial};
use serde::Serialize;
use std::path::{Path, PathBuf};

/// The cluster size for which a policy is validated.
const NODES: usize = 3;

/// The policy with which a new cluster starts.
#[derive(Args, Clone, Debug, Serialize)]
pub struct PolicyFlags {
    /// Policy that a new cluster activates before it serves: a .toml file of rules, a component, or builtin:NAME. An
    /// existing cluster keeps its policy.
    #[arg(long, env = "HEADWATER_INITIAL_POLICY", value_name = "FILE")]
    pub(super) initial_policy: Option<PathBuf>,
    /// Configuration file of the initial policy.
    #[arg(long, env = "HEADWATER_INITIAL_POLICY_CONFIG", value_name = "FILE", requires = "initial_policy")]
    pub(super) initial_policy_config: Option<PathBuf>,
    /// Whether the native rule decides or the stream is refused when the initial policy fails. The default is
    /// `refuse`, or `fallback` for the default policy and one on interface 0.2.0.
    #[arg(
        long,
        env = "HEADWATER_INITIAL_POLICY_ON_FAILURE",
        value_name = "fallback|refuse",
        requires = "initial_policy"
    )]
    initial_policy_on_failure: Option<FailureMode>,
    /// Name under which the initial policy is stored. Defaults to the name that it declares.
    #[arg(long, env = "HEADWATER_INITIAL_POLICY_NAME", value_name = "NAME", requires = "initial_policy")]
    pub(super) initial_policy_name: Option<String>,
}

/// The contents of the files that the flags name.
pub(super) struct PolicyFiles {
    pub component: Bytes,
    pub config: Config,
    pub kind: Kind,
}

/// A validated policy.
#[derive(Clone)]
pub(super) struct Validated {
    pub put: Command,
    pub digest: Digest,
    pub settings: Settings,
}

impl PolicyFlags {
    /// The same flags as arguments for another process.
    pub fn to_args(&self) -> serde_json::Result<Vec<String>> {
        let flags = serde_json::to_value(self)?;
        let values = flags.as_object().into_iter().flatten();
        Ok(values
            .filter_map(|(name, it)| Some(format!("--{}={}", name.replace('_', "-"), it.as_str()?)))
            .collect())
    }

    /// Without flags, that is the default policy.
    pub(super) fn file(&self) -> &Path {
        self.initial_policy.as_deref().unwrap_or(Path::new("builtin"))
    }

    pub(super) fn on_failure(&self) -> Option<OnFailure> {
        self.initial_policy_on_failure.map(|mode| match mode {
            FailureMode::Fallback => OnFailure::Fallback,
            FailureMode::Refuse => OnFailure::Refuse,
        })
    }

    /// Blocks.
    pub(super) fn read(&self, env: &Env) -> Result<PolicyFiles> {
        let source = Source::read(env, self.file(), self.initial_policy_config.as_deref())?;
        let component = source.component.with_context(|| {
            format!(
                "{} must be built first: run `headwater policy build` on it, and pass the component",
                self.file().display()
            )
        })?;
        Ok(PolicyFiles {
            component: component.into(),
            config: source.config.unwrap_or_default(),
            kind: source.kind,
        })
    }

    /// Validates the policy as a trusted push and an activation would: whoever starts a node can stall it anyway.
    /// Blocks.
    pub(super) fn validate(&self, env: &Env, policies: &Policies) -> Result<Validated> {
        let file = self.file();
        let PolicyFiles { component, config, .. } = self.read(env)?;
        let checked = policies.check(&component, Some(&config), NODES, &|| true);
        let checked = checked.with_context(|| match &self.initial_policy_config {
            Some(config) => format!("{} with {}", file.display(), config.display()),
            None => file.display().to_string(),
        })?;
        let description = &checked.description;
        let digest = headwater_node_policy::digest_of(&component);
        let name = self.initial_policy_name.as_deref().unwrap_or(&description.name);
        check_policy_name(name).map_err(|error| anyhow!("{error}; set --initial-policy-name"))?;
        ensure!(
            name != "least-ratio" || digest.is_default_policy(),
            "`{name}` is the built-in policy; set --initial-policy-name"
        );

        if checked.has_reports() && !config.is_empty() {
            let report = Trial::load(&component, &config)?.report(&config);
            report.check().with_context(|| file.display().to_string())?;
            for warning in report.warnings {
                tracing::warn!(%warning, "the initial policy warns about its configuration");
            }
        }

        let default = if checked.configurable { OnFailure::Refuse } else { OnFailure::Fallback };
        let on_failure = self.on_failure().unwrap_or(default);
        let version = description.version.as_str().into();
        Ok(Validated {
            put: Command::PutPolicy { name: name.into(), version, needs: description.needs, component },
            digest,
            settings: Settings { config, on_failure, can_refuse: checked.configurable }.for_policy(digest),
        })
    }
}
