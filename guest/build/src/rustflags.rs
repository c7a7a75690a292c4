//! Finds the rustflags that cargo would use for a policy crate.
//!
//! Cargo uses only one source of rustflags, so adding ours through any source could hide the author's. Stable
//! cargo reveals the resolved flags only to build scripts, so this runs one.

use crate::build::{TARGET, cargo, output};
use anyhow::{Context, Result};
use serde_json::Value;
use std::fs;
use std::path::Path;

const MANIFEST: &str = r#"
package = { name = "rustflags", version = "0.0.0", edition = "2021" }
lib = { path = "lib.rs" }
workspace = {}
"#;

const BUILD_SCRIPT: &str = r#"
fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-env=FLAGS={}", std::env::var("CARGO_ENCODED_RUSTFLAGS").unwrap());
}
"#;

/// Returns the flags for the crate in `dir`, if it has any, in the format of `CARGO_ENCODED_RUSTFLAGS`.
pub(crate) fn resolve(dir: &Path, target_dir: &Path) -> Result<Option<String>> {
    let probe = target_dir.join("headwater-rustflags");
    fs::create_dir_all(&probe).with_context(|| format!("cannot create {}", probe.display()))?;
    // The library is documented because the flags may deny `missing_docs`.
    for (name, text) in [("Cargo.toml", MANIFEST), ("build.rs", BUILD_SCRIPT), ("lib.rs", "//! Empty.\n")] {
        let path = probe.join(name);
        // Rewriting a file would trigger a rebuild.
        if !fs::read_to_string(&path).is_ok_and(|existing| existing == text) {
            fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        }
    }
    let messages = output(
        cargo()
            .args(["check", "--release", "--message-format=json-render-diagnostics", "--target", TARGET])
            .arg("--manifest-path")
            .arg(probe.join("Cargo.toml"))
            .arg("--target-dir")
            .arg(probe.join("target"))
            // Cargo finds its configuration from the working directory.
            .current_dir(dir),
    )?;
    let mut messages = messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let message = messages.find(|message| message["env"][0][0] == "FLAGS").unwrap_or_default();
    let flags = message["env"][0][1].as_str().context("cargo did not report them")?;
    Ok((!flags.is_empty()).then(|| flags.to_owned()))
}
