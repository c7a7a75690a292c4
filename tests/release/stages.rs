//! Checks what `tests/run long` reports, with stages that only print and exit.

use anyhow::{Result, ensure};
use std::process::Command;

const SCRIPT: &str = r#"
set -euo pipefail
source tests/tools/stages.sh
stage() {
    case $1 in
    tests) counted echo '     Summary [   0.1s] 10 tests run: 10 passed, 3 skipped' ;;
    no-match) counted echo '     Summary [   0.1s] 0 tests run: 0 passed, 13 skipped' ;;
    no-run) counted echo '    Finished' ;;
    script) check true ;;
    help) check true --help ;;
    failure) counted false; check true ;;
    esac
}
run_stages "$0"
"#;

fn assert_outcomes(expected: &[(&str, &str)], code: i32) -> Result<()> {
    let names: Vec<_> = expected.iter().map(|(name, _)| *name).collect();
    let output = Command::new("bash").args(["-c", SCRIPT, &names.join(" ")]).output()?;
    ensure!(output.status.code() == Some(code), "{output:?}");
    let printed = String::from_utf8(output.stdout)?;
    for (name, outcome) in expected {
        ensure!(printed.contains(&format!("=== {name} {outcome} in ")), "{printed}");
        ensure!(printed.contains(&format!(" s  {name:13} {outcome}\n")), "{printed}");
    }
    Ok(())
}

#[test]
fn a_stage_passes_only_if_it_ran_a_test() -> Result<()> {
    assert_outcomes(&[("tests", "passed"), ("script", "passed")], 0)?;
    for name in ["no-match", "no-run", "help"] {
        assert_outcomes(&[("tests", "passed"), (name, "ran no test")], 4)?;
    }
    Ok(())
}

#[test]
fn a_failure_ends_its_stage_but_not_the_run() -> Result<()> {
    assert_outcomes(&[("failure", "FAILED"), ("tests", "passed")], 1)
}
