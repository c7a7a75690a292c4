//! `policy check` finds mistakes in a rules file without a cluster.

use serde_json::Value;
use std::process::{Command, Output};

const PARENT: &str = "[[place]]\nprefix = '/tenants/'\nrequire = { region = 'eu' }\n";

/// Checks a file with another rule after `PARENT`.
fn check(rule: &str) -> Output {
    let file = tempfile::NamedTempFile::new().expect("create the file");
    std::fs::write(&file, format!("{PARENT}[[place]]\n{rule}\ntogether = true")).expect("write the file");
    Command::new(env!("CARGO_BIN_EXE_headwater"))
        .args(["policy", "check", "builtin:rules", "--json", "--config"])
        .arg(file.path())
        .output()
        .expect("run the command")
}

#[test]
fn check_fails_on_a_placeholder_and_a_dropped_require() {
    let output = check("prefix = '/tenants/{tenant}/rooms/'");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    assert!(printed.contains("line 5: \"{tenant}\" in `prefix` is literal text"), "{printed}");
    assert!(printed.contains("drops region=eu, which rule \"/tenants/\" requires"), "{printed}");
}

#[test]
fn check_reports_the_fuel_of_valid_rules() {
    let output = check("pattern = '/tenants/*/rooms/'\nrequire = { region = 'eu' }");
    assert!(output.status.success(), "{output:?}");

    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(report["warnings"], Value::Array(Vec::new()));
    let used = |call: &str| report[call]["used"].as_u64().expect("an amount of fuel");
    assert!(used("load_fuel") > 0, "{report}");
    assert_eq!(report["total_place_fuel"], used("place_fuel") + used("load_fuel"));
    assert!(report["placements_per_second"].is_u64(), "{report}");
}
