//! `headwater policy build`: builds a component from a crate, an npm package, a script or a core module.
//!
//! A crate requires cargo and the `wasm32-unknown-unknown` target. JavaScript requires Node and `jco`.

use super::cargo_settings;
use crate::output::format::sanitize;
use crate::output::{out, print_json};
use anyhow::{Context, anyhow};
use clap::Args;
use headwater_guest_build::{JavaScriptPolicy, Toolchain, build_outside, check_no_imports, wrap};
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use headwater_node_policy::{CheckError, FuelBudget, MAX_COMPONENT_BYTES};
use headwater_node_server::input::policy_too_large;
use headwater_node_server::policy_source::{COMPONENT_HEADER, Source};
use serde_json::json;
use std::path::{Path, PathBuf};

/// Arguments of `headwater policy build`.
#[derive(Args, Clone, Debug)]
pub(crate) struct BuildArgs {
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
    /// It applies to this build only. Defaults to `fuel` under `[package.metadata.headwater]` in Cargo.toml or to
    /// `headwater.fuel` in package.json, else to 16 for JavaScript and 1 otherwise. More than 1 needs cluster
    /// version 16.
    #[arg(long, value_name = "MULTIPLE")]
    fuel: Option<FuelBudget>,
}

/// Returns the component of a policy, and builds it if necessary.
pub(crate) fn component_of(source: &Source, env: &Env) -> anyhow::Result<Vec<u8>> {
    if let Some(component) = &source.component {
        return Ok(component.clone());
    }
    let (component, file) = build(&BuildArgs { source: source.path.clone(), out: None, fuel: None }, env)?;
    note!("built {}", sanitize(&file.display().to_string()));
    Ok(component)
}

pub(crate) fn run(args: &BuildArgs, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    let (component, file) = build(args, env)?;
    if component.len() > MAX_COMPONENT_BYTES {
        note!("warning: no cluster accepts this policy: {}", CheckError::TooLarge(component.len()));
    }

    let digest = headwater_node_policy::digest_of(&component).to_string();
    match as_json {
        true => print_json(&json!({ "file": file, "size": component.len(), "digest": digest })),
        false => out!("{}: {} bytes, {digest}", file.display(), component.len()),
    }
    Ok(Exit::Done)
}

/// A component that has not been written yet.
struct Built {
    component: Vec<u8>,
    default_file: PathBuf,
    /// The budget without `--fuel`. `None` keeps that of the component.
    budget: Option<FuelBudget>,
    /// Where a project declares its budget.
    budget_setting: Option<&'static str>,
}

/// Builds a component and writes it. Returns it and its file.
fn build(args: &BuildArgs, env: &Env) -> anyhow::Result<(Vec<u8>, PathBuf)> {
    let built = if let Some(policy) = JavaScriptPolicy::find(&args.source)? {
        build_javascript(policy, env.disk.list(&args.source).is_ok())?
    } else if let Ok(bytes) = env.disk.read_up_to(&args.source, MAX_COMPONENT_BYTES) {
        build_wasm(&args.source, bytes.ok_or_else(|| policy_too_large(&args.source))?)?
    } else {
        build_crate(&args.source, env)?
    };

    let component = match args.fuel.or(built.budget) {
        Some(budget) => budget.apply_to(&built.component)?,
        None => built.component,
    };
    let file = args.out.as_ref().unwrap_or(&built.default_file);
    env.disk.write_atomic(file, &component).with_context(|| format!("cannot write {}", file.display()))?;

    if let Some(fuel) = args.fuel
        && let Some(setting) = built.budget_setting
        && fuel != built.budget.unwrap_or(FuelBudget::STANDARD)
    {
        note!(
            "warning: `policy test`, `check` and `deploy` build the project again, without --fuel; to keep the \
             budget, set {setting} to {fuel}"
        );
    }
    Ok((component, file.clone()))
}

fn build_javascript(policy: JavaScriptPolicy, is_package: bool) -> anyhow::Result<Built> {
    let declared = policy.fuel.as_deref().map(str::parse::<FuelBudget>).transpose();
    let declared = declared.map_err(|error| anyhow!("invalid headwater.fuel in package.json: {error}"))?;
    let (component, warnings) = policy.build()?;
    warnings.iter().for_each(|warning| note!("warning: {}", sanitize(warning)));
    Ok(Built {
        component,
        default_file: policy.out,
        budget: declared.or(Some(FuelBudget::JAVASCRIPT)),
        budget_setting: is_package.then_some("`headwater.fuel` in package.json"),
    })
}

fn build_crate(directory: &Path, env: &Env) -> anyhow::Result<Built> {
    let budget = cargo_settings::fuel(env, directory)?;
    let built = build_outside(directory, &Toolchain::detect()?)?;
    Ok(Built {
        component: built.component,
        default_file: directory.join(format!("{}.wasm", built.name)),
        budget,
        budget_setting: Some("`fuel` under [package.metadata.headwater] in Cargo.toml"),
    })
}

/// Takes a component as it is, and wraps a core module.
fn build_wasm(source: &Path, bytes: Vec<u8>) -> anyhow::Result<Built> {
    let component = if bytes.starts_with(COMPONENT_HEADER) {
        check_no_imports(&bytes).with_context(|| format!("{} is not a valid policy", source.display()))?;
        bytes
    } else {
        wrap(&bytes).with_context(|| format!("{} is not a valid policy module", source.display()))?
    };
    Ok(Built {
        component,
        default_file: source.with_extension("policy.wasm"),
        budget: None,
        budget_setting: None,
    })
}
