//! Locates the programs that `tests/run install` installs.

use anyhow::{Context, Result, ensure};
use std::path::PathBuf;

/// The Python interpreter that has the packages of `tests/requirements.txt`.
pub fn python() -> Result<PathBuf> {
    installed("python/bin/python")
}

/// The MinIO server.
pub fn minio() -> Result<PathBuf> {
    installed("minio/bin/minio")
}

/// The script of Azurite's blob service.
pub fn azurite() -> Result<PathBuf> {
    installed("azurite/node_modules/.bin/azurite-blob")
}

/// The directory of PostgreSQL's programs.
pub fn postgres() -> Result<PathBuf> {
    Ok(installed("postgresql/bin")?.canonicalize()?)
}

/// PgBouncer.
pub fn pgbouncer() -> Result<PathBuf> {
    installed("postgresql/pgbouncer")
}

/// Helm.
pub fn helm() -> Result<PathBuf> {
    installed("helm/bin/helm")
}

/// Traefik.
pub fn traefik() -> Result<PathBuf> {
    installed("traefik/bin/traefik")
}

/// Schemathesis, which only `tests/run long api` needs.
pub fn schemathesis() -> Result<PathBuf> {
    installed("schemathesis/bin/schemathesis").context("run `tests/run install schemathesis`")
}

fn installed(path: &str) -> Result<PathBuf> {
    let is_allowed = std::env::var_os("HEADWATER_TEST_NO_TOOLS").is_none();
    ensure!(is_allowed, "`cargo test` must not need {path}: move this test to a target with `test = false`");

    // A test binary is somewhere below the target directory.
    let binary = std::env::current_exe()?;
    let mut candidates = binary.ancestors().map(|directory| directory.join("tools").join(path));
    let program = candidates.find(|program| program.exists());
    program.with_context(|| format!("target/tools/{path} is missing: run `tests/run install`"))
}

/// The shipped binary, if a long stage tests it instead of the debug build.
pub fn release_binary() -> Option<PathBuf> {
    std::env::var_os("HEADWATER_TEST_RELEASE_BINARY").map(PathBuf::from)
}
