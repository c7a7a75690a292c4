//! Compiles a policy for `wasm32-unknown-unknown` and wraps the module as a component.
//!
//! The output depends on the sources and on rustc. It does not depend on the location of the repository or of
//! cargo's home, because those paths are remapped.

use crate::imports::check_no_imports;
use crate::workspace::Workspace;
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use wit_component::{StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

pub(crate) const TARGET: &str = "wasm32-unknown-unknown";
const PROFILE: &str = "guest";

/// The installed Rust compiler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Toolchain {
    /// `rustc -V`.
    pub version: String,
    /// The host triple.
    pub host: String,
    commit: String,
    sysroot: PathBuf,
}

impl Toolchain {
    /// Queries rustc.
    pub fn detect() -> Result<Toolchain> {
        let verbose =
            output(rustc().arg("-vV")).context("building a policy needs Rust (https://rustup.rs)")?;
        let field = |key: &str| {
            let line = verbose.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(": "));
            line.map(str::to_owned).with_context(|| format!("rustc -vV says no {key}"))
        };
        Ok(Toolchain {
            version: verbose.lines().next().unwrap_or_default().to_owned(),
            host: field("host")?,
            commit: field("commit-hash")?,
            sysroot: output(rustc().args(["--print", "sysroot"]))?.trim().into(),
        })
    }

    /// Whether the standard library for the Wasm target is installed.
    pub fn has_target(&self) -> bool {
        self.sysroot.join("lib/rustlib").join(TARGET).join("lib").is_dir()
    }

    pub(crate) fn must_have_target(&self) -> Result<()> {
        ensure!(self.has_target(), "the target {TARGET} is not installed: rustup target add {TARGET}");
        Ok(())
    }

    /// The arguments of cargo and rustc, with placeholders for local directories.
    pub fn flags() -> Vec<String> {
        let mut flags: Vec<String> =
            cargo_arguments("POLICY").into_iter().filter(|argument| argument != "--quiet").collect();
        flags.extend(remaps().map(|(name, to)| format!("--remap-path-prefix=${name}={to}")));
        flags
    }

    pub(crate) fn rustflags(&self, root: &Path) -> String {
        let folders = [root.to_owned(), cargo_home(), self.sysroot.join("lib/rustlib/src/rust")];
        let rust = format!("/rustc/{}", self.commit);
        let flags = remaps().zip(folders).map(|((name, to), folder)| {
            let to = if name == "RUST_SRC" { rust.as_str() } else { to };
            format!("--remap-path-prefix={}={to}", folder.display())
        });
        flags.collect::<Vec<_>>().join("\u{1f}")
    }
}

fn remaps() -> impl Iterator<Item = (&'static str, &'static str)> {
    [("WORKSPACE", "/src"), ("CARGO_HOME", "/cargo"), ("RUST_SRC", "/rustc/$COMMIT")].into_iter()
}

fn cargo_arguments(policy: &str) -> Vec<String> {
    ["rustc", "--quiet", "--locked", "--package", policy, "--lib", "--crate-type", "cdylib"]
        .into_iter()
        .chain(["--target", TARGET, "--profile", PROFILE])
        .map(str::to_owned)
        .collect()
}

/// Builds a policy in the workspace and returns its component.
pub fn build(workspace: &Workspace, toolchain: &Toolchain, policy: &str) -> Result<Vec<u8>> {
    toolchain.must_have_target()?;
    // A separate directory, so that a test that builds a policy does not wait for the cargo that runs it.
    let target = workspace.root().join("target/guest");
    let status = cargo()
        .current_dir(workspace.root())
        .args(cargo_arguments(policy))
        .arg("--target-dir")
        .arg(&target)
        .env("CARGO_ENCODED_RUSTFLAGS", toolchain.rustflags(workspace.root()))
        .env_remove("RUSTFLAGS")
        .status()
        .context("starting cargo")?;
    ensure!(status.success(), "cargo could not build {policy}");
    let module = target.join(TARGET).join(PROFILE).join(format!("{}.wasm", policy.replace('-', "_")));
    let module = std::fs::read(&module).with_context(|| format!("reading {}", module.display()))?;
    check_no_imports(&module).with_context(|| format!("cannot build {policy}"))?;
    encode(&module)
}

/// Wraps a core module from any compiler as a component. The module must export the functions of either
/// interface version under their canonical ABI names, and import nothing.
pub fn wrap(module: &[u8]) -> Result<Vec<u8>> {
    const EARLIER: &[u8] = b"headwater:policy/about@0.2.0#describe";
    const EXTRAS: &str = include_str!("../wit/extras/extras.wit");
    /// An export, and the file and world that it belongs to.
    const OPTIONAL: [(&[u8], &str, &str); 3] = [
        (b"headwater:context/inputs@0.1.0#wants", include_str!("../wit/context/context.wit"), "extension"),
        (b"headwater:extras/stream-labels@0.1.0#wants", EXTRAS, "with-labels"),
        (b"headwater:extras/reporting@0.1.0#get-report", EXTRAS, "with-report"),
    ];
    check_no_imports(module)?;
    let has = |export: &[u8]| module.windows(export.len()).any(|window| window == export);
    let wit = match has(EARLIER) {
        true => include_str!("../wit/0.2.0/policy.wit"),
        false => include_str!("../wit/0.3.0/policy.wit"),
    };
    let mut module = module.to_vec();
    for (export, wit, world) in OPTIONAL {
        if has(export) {
            add_world(&mut module, wit, world)?;
        }
    }
    embed(wit, module)
}

/// Wraps a core module as a component of the `policy` world in `wit`.
pub(crate) fn embed(wit: &str, mut module: Vec<u8>) -> Result<Vec<u8>> {
    add_world(&mut module, wit, "policy")?;
    encode(&module)
}

fn add_world(module: &mut Vec<u8>, wit: &str, world: &str) -> Result<()> {
    let mut resolve = Resolve::default();
    let package = resolve.push_str("policy.wit", wit)?;
    let world = resolve.select_world(&[package], Some(world))?;
    embed_component_metadata(module, &resolve, world, StringEncoding::UTF8, false)
}

/// Wraps a core module, which describes its world in a custom section, as a component.
pub fn encode(module: &[u8]) -> Result<Vec<u8>> {
    wit_component::ComponentEncoder::default().validate(true).module(module)?.encode()
}

pub(crate) fn cargo() -> Command {
    Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

fn rustc() -> Command {
    Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
}

pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("running {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn cargo_home() -> PathBuf {
    std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .unwrap_or_else(|| Path::new(&std::env::var_os("HOME").unwrap_or_else(|| "/".into())).join(".cargo"))
}
