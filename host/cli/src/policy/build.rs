//! `headwater policy build`: makes a component, of a crate or of a core module that another compiler made.
//! Needs no cluster; for a crate, cargo and the Wasm target.

use super::super::Exit;
use super::super::out::out;
use super::super::table::json;
use anyhow::Context;
use clap::Args;
use headwater_env::Env;
use headwater_guest_build::{Toolchain, build_outside, wrap};
use serde_json::json;
use std::path::PathBuf;

/// The flags of `headwater policy build`.
#[derive(Args, Clone, Debug)]
pub struct BuildArgs {
    /// The folder of a policy's crate, or a core module that exports the functions of a policy.
    #[arg(default_value = ".")]
    source: PathBuf,
    /// The file to write; by default one with the name of the crate in its folder, or the module's with
    /// `.policy.wasm` at its end.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// Builds a component and writes it.
pub fn run(args: &BuildArgs, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    let source = &args.source;
    let (component, file) = match env.disk.read(source) {
        Ok(module) => {
            let wrapped = wrap(&module);
            let component = wrapped.with_context(|| format!("{} is no policy", source.display()))?;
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
        true => json(&json!({ "file": file, "size": component.len(), "digest": digest })),
        false => out!("{}: {} bytes, {digest}", file.display(), component.len()),
    }
    Ok(Exit::Done)
}
