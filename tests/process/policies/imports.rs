//! `policy build` fails on what needs a host. `typescript.rs` has the cases in JavaScript.

use anyhow::{Result, ensure};
use std::fs;
use std::path::Path;
use std::process::Command;

/// `(module (import "env" "now" (func)))`
const MODULE: &[u8] = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x02\x0b\x01\x03env\x03now\0\0";
/// A component that imports the function `now`.
const COMPONENT: &[u8] = b"\0asm\x0d\0\x01\0\x0a\x08\x01\0\x03now\x01\0";

/// Like the real crate, it imports from JavaScript as soon as it is linked.
const BINDGEN: &str = r#"
#[link(wasm_import_module = "__wbindgen_placeholder__")]
extern "C" { fn describe(); }
#[no_mangle]
pub unsafe extern "C" fn exported() { describe() }
"#;

fn expect_failure(source: &Path, expected: &[&str]) -> Result<()> {
    let out = source.with_extension("out");
    let mut build = Command::new(env!("CARGO_BIN_EXE_headwater"));
    build.args(["policy", "build"]).arg(source).arg("--out").arg(&out).env_remove("CARGO_TARGET_DIR");
    let output = build.output()?;
    let error = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(1) && !out.exists(), "{error}");
    ensure!(expected.iter().all(|text| error.contains(text)), "{error}");
    Ok(())
}

#[test]
fn a_module_or_a_component_with_imports_does_not_build() -> Result<()> {
    let temporary = tempfile::tempdir()?;
    let file = temporary.path().join("clock.wasm");
    for (wasm, cause) in [(MODULE, "imports env.now"), (COMPONENT, "imports now")] {
        fs::write(&file, wasm)?;
        expect_failure(&file, &[cause, "Remove the code or the dependency", "port Go"])?;
    }
    Ok(())
}

fn write_crate(parent: &Path, name: &str, dependency: Option<&str>, source: &str) -> Result<()> {
    let dir = parent.join(name);
    fs::create_dir_all(dir.join("src"))?;
    let mut manifest = format!("[package]\nname = '{name}'\nversion = '1.0.0'\nedition = '2021'\n");
    if let Some(dependency) = dependency {
        manifest += &format!("[dependencies.{dependency}]\npath = '../{dependency}'\n");
    }
    fs::write(dir.join("Cargo.toml"), manifest)?;
    Ok(fs::write(dir.join("src/lib.rs"), source)?)
}

/// Needs the target wasm32-unknown-unknown, but not the SDK.
#[test]
fn a_failed_build_names_the_crate_that_needs_a_host() -> Result<()> {
    let temporary = tempfile::tempdir()?;
    let parent = temporary.path();
    write_crate(parent, "policy", Some("calendar"), "pub use calendar;")?;
    write_crate(parent, "calendar", Some("wasm-bindgen"), "pub use wasm_bindgen;")?;
    write_crate(parent, "wasm-bindgen", None, BINDGEN)?;
    let expected = [
        "imports __wbindgen_placeholder__.describe",
        "is used by:\nwasm-bindgen v1.0.0",
        "default-features = false",
    ];
    expect_failure(&parent.join("policy"), &expected)
}
