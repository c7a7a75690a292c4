//! Reads the input files of the policy commands.

use crate::output::format::escape;
use anyhow::{Context, ensure};
use headwater_env::Env;
use headwater_metadata::decision::{Config, MAX_CONFIG};
use headwater_policy::scenario::Suite;
use headwater_policy::{Console, Loaded, Trial, shipped};
use std::path::Path;
use std::sync::Arc;

pub use headwater_node_server::input::read_text;

/// Reads a component. The path `builtin` selects the default policy, and `builtin:NAME` a shipped one.
pub fn read_component(env: &Env, file: &Path) -> anyhow::Result<Vec<u8>> {
    if file == Path::new("builtin") {
        return Ok(headwater_policy::builtin().1.to_vec());
    }
    let Some(name) = file.to_str().and_then(|path| path.strip_prefix("builtin:")) else {
        return read(env, file);
    };
    shipped::get(name).map(<[u8]>::to_vec).with_context(|| {
        format!(
            "unknown shipped policy {name:?}: expected one of {}",
            Vec::from_iter(shipped::names()).join(", ")
        )
    })
}

/// Reads a configuration. Without a file it is empty.
pub fn read_config(env: &Env, file: Option<&Path>) -> anyhow::Result<Config> {
    let Some(file) = file else { return Ok(Config::default()) };
    let text = read_text(env, file)?;
    ensure!(
        text.len() <= MAX_CONFIG,
        "configuration {} has {} bytes, but the limit is {MAX_CONFIG}",
        file.display(),
        text.len()
    );
    Ok(Config::new(&text))
}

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

fn read(env: &Env, file: &Path) -> anyhow::Result<Vec<u8>> {
    env.disk.read(file).with_context(|| format!("cannot read {}", file.display()))
}
