//! Reads the input files of the policy commands.

use crate::output::format::escape;
use anyhow::Context;
use headwater_env::Env;
use headwater_metadata::decision::Config;
use headwater_policy::scenario::Suite;
use headwater_policy::{Console, Loaded, Trial};
use std::path::Path;
use std::sync::Arc;

pub use headwater_node_server::input::{read_component, read_config, read_text};

/// Writes what a policy prints to stderr, with `label` before each line.
pub fn console(label: &'static str) -> Arc<Console> {
    Console::new(move |line| note!("{label}{}", escape(line)))
}

/// Reads, compiles and configures a component, and also returns the component.
pub fn load_policy(
    env: &Env,
    file: &Path,
    config: &Config,
    console: Arc<Console>,
) -> anyhow::Result<(Trial, Vec<u8>)> {
    let component = read_component(env, file)?;
    let trial = Loaded::new(&component).and_then(|policy| policy.with_console(console).trial(config));
    Ok((trial.with_context(|| format!("cannot load policy {}", file.display()))?, component))
}

pub fn read_scenario(env: &Env, file: &Path) -> anyhow::Result<Suite> {
    Suite::parse(&read_text(env, file)?).with_context(|| format!("invalid scenario {}", file.display()))
}
