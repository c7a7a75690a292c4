//! Reads the input files of the policy commands.

use crate::output::format::escape;
use anyhow::Context;
use headwater_node_env::Env;
use headwater_node_policy::scenario::Suite;
use headwater_node_policy::{CompilationCache, Console, Loaded, Trial};
use headwater_node_server::input::{MAX_LIST_BYTES, read_text_up_to};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use headwater_node_server::input::{read_component, read_config, read_text};
pub(crate) use headwater_node_server::policy_source::{Kind, Source};

/// Writes what a policy prints to stderr, with `label` before each line.
pub(crate) fn console(label: &'static str) -> Arc<Console> {
    Console::new(move |line| note!("{label}{}", escape(line)))
}

/// Compiles the component of `source`. `label` precedes each line that the policy prints.
pub(crate) fn load(
    env: &Env,
    source: &Source,
    component: &[u8],
    label: &'static str,
) -> anyhow::Result<Loaded> {
    let policy = Loaded::new(component, user_cache(env).as_ref())
        .with_context(|| format!("cannot load policy {}", source.path.display()))?;
    Ok(policy.with_console(console(label)))
}

/// The compiled code of earlier commands. `None` if the user has no writable directory for it.
fn user_cache(env: &Env) -> Option<CompilationCache> {
    let configured = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let base = configured.or_else(|| Some(std::env::home_dir()?.join(".cache")))?;
    CompilationCache::open_for_user(env, &base.join("headwater/policies")).ok()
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
    let Some(config) = &source.config else { return Ok(()) };
    let file = source.config_file.as_ref().unwrap_or(&source.path);
    let report = configure(source, &policy.without_console())?.report(config);
    report.check().with_context(|| format!("invalid rules in {}", file.display()))
}

/// Reads what a command has printed about a cluster.
pub(crate) fn read_recording(env: &Env, file: &Path) -> anyhow::Result<String> {
    read_text_up_to(env, file, MAX_LIST_BYTES)
}

pub(crate) fn read_scenario(env: &Env, file: &Path) -> anyhow::Result<Suite> {
    Suite::parse(&read_text(env, file)?).with_context(|| format!("invalid scenario {}", file.display()))
}
