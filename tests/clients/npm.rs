//! The source of the npm package, on the test build. `tests/tools/check-release` checks the packed files.

use crate::program::Program;
use anyhow::{Result, ensure};
use headwater_harness::run;

async fn check(script: &str) -> Result<()> {
    let result = Program::node(script, &[env!("CARGO_BIN_EXE_headwater")])?.result().await?;
    ensure!(result == "passed", "{script} ended with {result}");
    Ok(())
}

#[test]
fn the_helper_serves_and_leaves_nothing_behind() {
    run(check("npm/helper.js"));
}

#[test]
fn the_launcher_passes_on_signals_and_explains_unsupported_platforms() {
    run(check("npm/launcher.js"));
}
