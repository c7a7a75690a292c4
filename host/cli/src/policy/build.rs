//! `headwater policy build`: builds a component from a crate, an npm package, a script or a core module.
//!
//! A crate requires cargo and the `wasm32-unknown-unknown` target. JavaScript requires Node and `jco`.

use crate::output::format::sanitize;
use crate::output::{out, print_json};
use anyhow::{Context, anyhow};
use clap::Args;
use headwater_env::Env;
use headwater_guest_build::{JavaScriptPolicy, Toolchain, build_outside, check_no_imports, wrap};
use headwater_node_api::Exit;
use headwater_node_server::policy_source::{COMPONENT_HEADER, Source};
use headwater_policy::FuelBudget;
use serde_json::json;
use std::path::{Path, PathBuf};

/// Arguments of `headwater policy build`.
#[derive(Args, Clone, Debug)]
pub struct BuildArgs {
    /// Directory of a crate or npm package, a .js or .ts file or core Wasm module that exports the policy's
    /// functions, or a component whose --fuel to change.
    #[arg(default_value = ".")]
    source: PathBuf,
    /// Output file. Defaults to NAME.wasm in the directory or next to the script, or to MODULE.policy.wasm.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Fuel budget: how many instructions a call may run, as a multiple of the standard, from 1 to 64. It is stored
    /// in the component.
    ///
    /// Defaults to `headwater.fuel` in package.json, else to 16 for JavaScript and 1 otherwise. More than 1 needs
    /// cluster version 16.
    #[arg(long, value_name = "MULTIPLE")]
    fuel: Option<FuelBudget>,
}

/// Returns the component of a policy, and builds it if necessary.
pub fn component_of(source: &Source, env: &Env) -> anyhow::Result<Vec<u8>> {
    if let Some(component) = &source.component {
        return Ok(component.clone());
    }
    let (component, file) = build(&BuildArgs { source: source.path.clone(), out: None, fuel: None }, env)?;
    note!("built {}", sanitize(&file.display().to_string()));
    Ok(component)
}

pub fn run(args: &BuildArgs, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    let (component, file) = build(args, env)?;
    let digest = headwater_policy::digest_of(&component).to_string();
    match as_json {
        true => print_json(&json!({ "file": file, "size": component.len(), "digest": digest })),
        false => out!("{}: {} bytes, {digest}", file.display(), component.len()),
    }
    Ok(Exit::Done)
}

/// Builds a component and writes it. Returns it and its file.
fn build(args: &BuildArgs, env: &Env) -> anyhow::Result<(Vec<u8>, PathBuf)> {
    let (component, file, budget) = match JavaScriptPolicy::find(&args.source)? {
        Some(policy) => {
            let declared = policy.fuel.as_deref().map(str::parse::<FuelBudget>).transpose();
            let declared =
                declared.map_err(|error| anyhow!("invalid headwater.fuel in package.json: {error}"))?;
            let (component, warnings) = policy.build()?;
            warnings.iter().for_each(|warning| note!("warning: {}", sanitize(warning)));
            (component, policy.out, args.fuel.or(declared).or(Some(FuelBudget::JAVASCRIPT)))
        }
        None => {
            let (component, file) = build_wasm(&args.source, env)?;
            (component, file, args.fuel)
        }
    };
    let component = match budget {
        Some(budget) => budget.apply_to(&component)?,
        None => component,
    };
    let file = args.out.as_ref().unwrap_or(&file);
    env.disk.write_atomic(file, &component).with_context(|| format!("cannot write {}", file.display()))?;
    Ok((component, file.clone()))
}

/// Returns the component of a crate or a Wasm file, and its default location.
fn build_wasm(source: &Path, env: &Env) -> anyhow::Result<(Vec<u8>, PathBuf)> {
    let Ok(bytes) = env.disk.read(source) else {
        let built = build_outside(source, &Toolchain::detect()?)?;
        return Ok((built.component, source.join(format!("{}.wasm", built.name))));
    };
    let component = match bytes.starts_with(COMPONENT_HEADER) {
        true => {
            check_no_imports(&bytes)
                .with_context(|| format!("{} is not a valid policy", source.display()))?;
            bytes
        }
        false => {
            wrap(&bytes).with_context(|| format!("{} is not a valid policy module", source.display()))?
        }
    };
    Ok((component, source.with_extension("policy.wasm")))
}
