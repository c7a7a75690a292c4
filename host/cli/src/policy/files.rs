//! Reads the input files of the policy commands.

use crate::output::format::escape;
use anyhow::Context;
use headwater_node_env::Env;
use headwater_node_policy::scenario::Suite;
use headwater_node_policy::{Console, Loaded, Trial, rules};
use std::path::Path;
use std::sync::Arc;

pub(crate) use headwater_node_server::input::{read_component, read_config, read_text};
pub(crate) use headwater_node_server::policy_source::{Kind, Source};

/// Writes what a policy prints to stderr, with `label` before each line.
pub(crate) fn console(label: &'static str) -> Arc<Console> {
    Console::new(move |line| note!("{label}{}", escape(line)))
}

/// Compiles the component of `source`. `label` precedes each line that the policy prints.
pub(crate) fn load(source: &Source, component: &[u8], label: &'static str) -> anyhow::Result<Loaded> {
    let policy =
        Loaded::new(component).with_context(|| format!("cannot load policy {}", source.path.display()))?;
    Ok(policy.with_console(console(label)))
}

/// Configures a policy with the configuration of `source`, or without one.
pub(crate) fn configure(source: &Source, policy: &Loaded) -> anyhow::Result<Trial> {
    policy.trial(&source.config.clone().unwrap_or_default()).with_context(|| match &source.config_file {
        Some(file) => format!("cannot configure the policy from {}", file.display()),
        None => format!("cannot load policy {}", source.path.display()),
    })
}

/// Fails if `source` has rules that do not hold.
pub(crate) fn check_rules(source: &Source, policy: &Loaded) -> anyhow::Result<()> {
    let Some(config) = source.config.as_ref().filter(|_| policy.description().name == "rules") else {
        return Ok(());
    };
    let file = source.config_file.as_ref().unwrap_or(&source.path);
    rules::check(&configure(source, policy)?, config)
        .with_context(|| format!("invalid rules in {}", file.display()))
}

pub(crate) fn read_scenario(env: &Env, file: &Path) -> anyhow::Result<Suite> {
    Suite::parse(&read_text(env, file)?).with_context(|| format!("invalid scenario {}", file.display()))
}
