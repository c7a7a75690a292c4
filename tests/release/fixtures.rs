//! Access to the fixtures, and the guard against changing them.

use anyhow::{Context, Result, ensure};
use headwater_policy::digest_of;
use serde::de::DeserializeOwned;
use std::fs;
use std::path::{Path, PathBuf};

/// The SHA-256 of `089f542/SHA256SUMS`. A release does not change, so neither does this.
const CHECKSUMS: &str = "978fa08cd8655d94643d5bdd86cedb520d16523a7fb02e24c03615fabb201cdf";

pub fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/release/089f542").join(name)
}

pub fn text(name: &str) -> Result<String> {
    fs::read_to_string(path(name)).with_context(|| format!("cannot read fixture {name}"))
}

pub fn jsonl<T: DeserializeOwned>(name: &str) -> Result<Vec<T>> {
    text(&format!("{name}.jsonl"))?.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

#[test]
fn fixtures_are_unchanged() -> Result<()> {
    let sums = text("SHA256SUMS")?;
    for line in sums.lines().chain([format!("{CHECKSUMS}  SHA256SUMS").as_str()]) {
        let (digest, name) = line.split_once("  ").context("malformed checksum line")?;
        ensure!(
            digest_of(&fs::read(path(name))?).to_string() == digest,
            "fixture {name} has changed: restore it and make the code compatible instead"
        );
    }
    Ok(())
}
