//! Locates the programs that `tests/run install` installs.

use anyhow::{Context, Result, ensure};
use std::path::PathBuf;

/// The Python interpreter that has the packages of `tests/requirements.txt`.
pub fn python() -> Result<PathBuf> {
    // A test binary is in <target>/<profile>/deps.
    let binary = std::env::current_exe()?;
    let target = binary.ancestors().nth(3).context("the test binary is not in a target directory")?;
    let python = target.join("tools/python/bin/python");
    ensure!(python.exists(), "{} is missing: run `tests/run install`", python.display());
    Ok(python)
}
