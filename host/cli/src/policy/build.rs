//! `headwater policy build`: builds a component from a crate or a core module.
//!
//! Building a crate requires cargo and the `wasm32-unknown-unknown` target.

use crate::output::{out, print_json};
use anyhow::Context;
use clap::Args;
use headwater_env::Env;
use headwater_guest_build::{Toolchain, build_outside, wrap};
use headwater_node_api::Exit;
use serde_json::json;
use std::path::PathBuf;

/// Arguments of `headwater policy build`.
#[derive(Args, Clone, Debug)]
pub struct BuildArgs {
    /// Directory of a policy crate, or a core Wasm module that exports the policy functions.
    #[arg(default_value = ".")]
    source: PathBuf,
    /// Output file. Defaults to CRATE.wasm in the crate directory, or MODULE.policy.wasm next to the module.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// Builds a component and writes it.
pub fn run(args: &BuildArgs, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    let source = &args.source;
    let (component, file) = match env.disk.read(source) {
        Ok(module) => {
            let wrapped = wrap(&module);
            let component =
                wrapped.with_context(|| format!("{} is not a valid policy module", source.display()))?;
            (component, source.with_extension("policy.wasm"))
        }
        Err(_) => {
            let built = build_outside(source, &Toolchain::detect()?)?;
            (built.component, source.join(format!("{}.wasm", built.name)))
        }
    };
    let file = args.out.as_ref().unwrap_or(&file);
    env.disk.write_atomic(file, &component).with_context(|| format!("cannot write {}", file.display()))?;
    let digest = headwater_policy::digest_of(&component).to_string();
    match as_json {
        true => print_json(&json!({ "file": file, "size": component.len(), "digest": digest })),
        false => out!("{}: {} bytes, {digest}", file.display(), component.len()),
    }
    Ok(Exit::Done)
}
