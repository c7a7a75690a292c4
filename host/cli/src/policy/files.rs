//! Reads the input files of the policy commands.

use anyhow::Context;
use headwater_env::Env;
use headwater_policy::Trial;
use headwater_policy::scenario::Scenario;
use std::path::Path;

pub use headwater_node_server::input::read_text;

/// Reads a component. The path `builtin` selects the built-in policy.
pub fn read_component(env: &Env, file: &Path) -> anyhow::Result<Vec<u8>> {
    if file == Path::new("builtin") {
        return Ok(headwater_policy::builtin().1.to_vec());
    }
    read(env, file)
}

/// Reads and compiles a component.
pub fn load_policy(env: &Env, file: &Path) -> anyhow::Result<Trial> {
    Trial::load(&read_component(env, file)?).with_context(|| format!("cannot load policy {}", file.display()))
}

pub fn read_scenario(env: &Env, file: &Path) -> anyhow::Result<Scenario> {
    Scenario::parse(&read_text(env, file)?).with_context(|| format!("invalid scenario {}", file.display()))
}

fn read(env: &Env, file: &Path) -> anyhow::Result<Vec<u8>> {
    env.disk.read(file).with_context(|| format!("cannot read {}", file.display()))
}
