//! Shares compiled code between the processes of one test run, which would otherwise compile the same policies
//! thousands of times. Only in builds with fail points, which the shipped binary does not have.

#![allow(clippy::disallowed_methods, reason = "the files are outside any node, simulated or not")]

use super::{Budget, Code, CompileError};
use std::fs;
use std::path::PathBuf;

/// Names a directory that `tests/run` empties first, so each run still compiles every component once.
const DIRECTORY: &str = "HEADWATER_TEST_COMPILED";

/// Returns the code that another process compiled within the same limits, or else calls `compile`.
pub(super) fn get_or_compile(
    component: &[u8],
    budget: Option<Budget>,
    compile: impl FnOnce() -> Result<Code, CompileError>,
) -> Result<Code, CompileError> {
    let Some(directory) = std::env::var_os(DIRECTORY).map(PathBuf::from) else { return compile() };
    let (seconds, memory) = budget.map_or((0, 0), |budget| (budget.seconds, budget.memory));
    let file = directory.join(format!("{}-{seconds}-{memory}", crate::digest_of(component)));
    if let Ok(code) = fs::read(&file) {
        return Ok(Code(code.into()));
    }
    let code = compile()?;
    // The rename keeps a partial file from being read. If it fails, the next process compiles again.
    let partial = file.with_extension(format!("{}-{:?}", std::process::id(), std::thread::current().id()));
    let _ = fs::write(&partial, &code.0).and_then(|()| fs::rename(&partial, &file));
    Ok(code)
}
